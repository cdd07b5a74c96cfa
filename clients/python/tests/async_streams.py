"""The scenarios of streams.py for AsyncAgent."""

import asyncio
import contextlib
import itertools
import os
import signal

import latchkey
from common import append, name, say, scenario
from streams_common import CALLERS, HOUR, LARGE_JOB, NESTERS, ODD_NAMES, block, outlive_parent

agent = latchkey.AsyncAgent(timeout=300)


async def in_tasks(count, call):
    await asyncio.gather(*map(call, range(count)))


async def keeping(stop):
    async def keep_until_stopped(job):
        append("started", job.id, job.attempt, len(job.data))
        await stop.wait()
        job.check()

    await agent.work(name, keep_until_stopped, concurrency=CALLERS, stop=stop)


async def receiving(stop):
    async with agent.lock(name + "-lock"):
        say("held")
        await keeping(stop)


async def uploading(stop):
    async def upload(job):
        await in_tasks(CALLERS, lambda _: agent.enqueue(name + "-uploads", os.urandom(LARGE_JOB)))
        job.check()
        stop.set()

    async with agent.lock(name + "-lock"):
        await agent.work(name, upload, stop=stop)


async def blocking(stop):
    calls = itertools.count()

    async def handle(job):
        if next(calls) == 0:
            block()
        append("started", job.id, job.attempt, len(job.data))

    await agent.work(name, handle, concurrency=4, stop=stop)


class Barrier:
    """Is asyncio.Barrier for one use, and for Python 3.9."""

    def __init__(self, parties):
        self.missing = parties
        self.full = asyncio.Event()

    async def wait(self):
        self.missing -= 1
        if self.missing == 0:
            self.full.set()
        await self.full.wait()


async def nesting(stop):
    all_hold_one = Barrier(NESTERS)
    all_hold_two = Barrier(NESTERS)

    async def transfer(i):
        async with agent.lock(f"{name}/from{i}"):
            await all_hold_one.wait()
            async with agent.lock(f"{name}/to{i}"):
                await all_hold_two.wait()

    await in_tasks(NESTERS, transfer)


async def add_once(value):
    key = None
    while True:
        try:
            return await agent.enqueue(name, value, idempotency_key=key)
        except latchkey.Uncertain as error:
            key = error.idempotency_key


async def producing(stop):
    values = itertools.count()

    async def produce(_):
        while not stop.is_set():
            value = next(values)
            append("added", value, await add_once(value))
            await asyncio.sleep(0.05)

    await in_tasks(CALLERS, produce)


async def refused(stop):
    calls = (
        lambda: agent.lock(name).__aenter__(),
        lambda: agent.enqueue(name, 1),
        lambda: agent.work(name, send_invoice),
        lambda: agent.subscribe(name, max_age=HOUR).__anext__(),
    )
    for call in calls:
        try:
            await call()
        except latchkey.Refused as error:
            say(*str(error).split())


async def odd_names(stop):
    async with contextlib.AsyncExitStack() as holds:
        for odd in ODD_NAMES:
            await holds.enter_async_context(agent.lock(odd.format(name), wait=0))
        say("held")
        await stop.wait()


async def send_invoice(job):
    raise KeyError("no address")


async def visible(stop):
    async with agent.lock(name + "-plain"), agent.lock(name + "-owned", owner="billing"), agent.lead(name + "-leader", "address"):
        try:
            await agent.lock(name + "-plain", wait=0).__aenter__()
        except latchkey.Held as error:
            say(error)
        await agent.work(name, send_invoice, concurrency=3, stop=stop)


async def traceback(stop):
    info = await agent.get(name, os.environ["JOB"])
    say(info.last_error)
    say(info.history[0].worker, info.history[0].error)
    say(info.traceback)


async def consuming(stop):
    async def handle(message):
        append("started", message.key, message.value)
        if message.key == "bad":
            raise latchkey.Retry(HOUR)

    await agent.consume(name, "g", handle, stop=stop)


async def orphaning(stop):
    async with agent.lock(name):
        if os.fork() == 0:
            outlive_parent()
        await stop.wait()


async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await globals()[scenario](stop)


if __name__ == "__main__":
    asyncio.run(main())
