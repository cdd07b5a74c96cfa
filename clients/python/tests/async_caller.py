"""The scenarios of caller.py with AsyncAgent: async_caller.py SCENARIO NAME."""

import asyncio
import contextlib
import copy
import ctypes
import datetime
import gc
import inspect
import itertools
import logging
import multiprocessing
import os
import selectors
import signal
import socket
import sys
import unittest

import latchkey
from common import append, expect, name, open_sockets, say, scenario

agent = latchkey.AsyncAgent(timeout=300)
stop = None  # main makes the event, because Python 3.9 needs its loop for that


async def is_set_within(event, seconds):
    with contextlib.suppress(asyncio.TimeoutError):
        await asyncio.wait_for(event.wait(), seconds)
    return event.is_set()


async def until_canceled():
    await asyncio.Event().wait()


async def enter(acquisition):
    """Takes a lock or leadership, and releases it."""
    async with acquisition:
        pass


async def ignore(job):
    pass


async def take(queue, count, handler=ignore):
    """Returns the next deliveries of a queue."""
    jobs = []
    done = asyncio.Event()

    async def handle(job):
        jobs.append(job)
        if len(jobs) == count:
            done.set()
        await handler(job)

    await agent.work(queue, handle, stop=done)
    return jobs


async def write_while_held(acquisition):
    try:
        async with acquisition as held:
            append("fenced", held.token)
            say("held")
            while not held.stopping.is_set():
                held.check()
                append("fenced", held.token)
                await asyncio.sleep(0.02)
        say("released")
    except latchkey.Lost:
        say("lost")


async def lock():
    await write_while_held(agent.lock(name))


async def lead():
    await write_while_held(agent.lead(name, "address"))


async def collected():
    await agent.lock(name).__aenter__()
    gc.collect()
    say("held")
    await stop.wait()


async def raising():
    for _ in range(20):
        with expect.assertRaises(KeyError):
            async with agent.lock(name, wait=0) as held:
                with expect.assertRaises(latchkey.Held):
                    await enter(agent.lock(name, wait=0))
                raise KeyError
        expect.assertRaises(latchkey.Lost, held.check)
        expect.assertTrue(held.lost.is_set())


async def nested():
    async def request():
        async with agent.lock(name, wait=60) as held:
            await asyncio.sleep(0)
            return held.token

    first, second = await asyncio.gather(request(), request())
    expect.assertNotEqual(first, second)
    async with agent.lock(name):
        with expect.assertLogs("latchkey") as logs, expect.assertRaises(latchkey.LatchkeyError):
            await enter(agent.lock(name, wait=0.01))
    expect.assertIn("not reentrant", logs.output[0])


async def entered():
    for acquire in (agent.lock, agent.lead):
        acquisition = acquire(f"{name}-{acquire.__name__}")
        async with acquisition as held:
            for entry in (enter(acquisition), enter(copy.copy(acquisition)), asyncio.create_task(enter(acquisition))):
                with expect.assertRaisesRegex(latchkey.Refused, "for each block"):
                    await entry
            held.check()
        with expect.assertRaises(latchkey.Refused):
            await enter(acquisition)


async def entered_after_loss():
    acquisition = agent.lock(name)
    async with acquisition:
        with expect.assertRaises(asyncio.CancelledError):
            await until_canceled()
        with expect.assertRaises(latchkey.Refused):
            await enter(acquisition)
        os._exit(0)  # the block never ends


async def hanging():
    loop = asyncio.get_running_loop()

    def stop_at_the_warning(record):
        if "still running" in record.getMessage():
            loop.call_soon_threadsafe(stop.set)

    async def hang(job):
        say("held")
        try:
            await until_canceled()
        finally:
            await stop.wait()

    logging.getLogger("latchkey").addFilter(stop_at_the_warning)
    await agent.enqueue(name, 1)
    await agent.work(name, hang, stop=stop)


async def forking():
    inherited = open_sockets()

    async def fork(held):
        if os.fork() == 0:
            signal.alarm(60)  # ends a deadlock
            expect.assertRaises(latchkey.Lost, held.check)
            expect.assertFalse(held.lost.is_set())  # a child may work for its parent
            expect.assertEqual(open_sockets(), inherited)
            asyncio.run(enter(agent.lock(name + "-child")))
            sys.exit()  # leaves the block or handler
        expect.assertEqual(os.wait()[1], 0)

    async with agent.lock(name) as held:
        await fork(held)
        with expect.assertRaises(latchkey.Held):
            await enter(agent.lock(name, wait=0))
    await agent.enqueue(name + "/fork", 1)
    await take(name + "/fork", 1, fork)
    await agent.enqueue(name + "/fork", 2, max_length=1)  # the first is completed


async def busy():
    async with agent.lock(name):
        ctypes.PyDLL(None).sleep(10)  # keeps the GIL beyond the promise that was read


async def blocking():
    async def block(job):
        ctypes.PyDLL(None).sleep(int(os.environ["BLOCK_SECONDS"]))
        job.check()

    await agent.enqueue(name, 1)
    await take(name, 1, block)
    await agent.enqueue(name, 2, max_length=1)  # the first is completed


async def completing():
    await take(name, 1)


async def discarding():
    async def handle(job):
        if job.value == "bad":
            raise latchkey.Discard("bad photo")

    await take(name, 3, handle)


async def drained():
    with expect.assertRaisesRegex(latchkey.Lost, "shutting down"):
        async with agent.lock(name):
            await until_canceled()


async def helper():
    await enter(latchkey.AsyncAgent().lock(name + "-helper", wait=30))


def helper_in_new_loop():
    asyncio.run(helper())


async def delegating():
    async def handle(job):
        say("held")
        await job.stopping.wait()
        await helper()
        await asyncio.create_task(helper())
        await asyncio.to_thread(helper_in_new_loop)
        for pool in pools:
            await asyncio.to_thread(pool.apply, helper_in_new_loop)
        child = await asyncio.create_subprocess_exec(sys.executable, "-B", __file__, "helper", name)
        expect.assertEqual(await child.wait(), 0)
        await enter(agent.lock(name + "-outer", wait=30))
        say("served")
        await asyncio.to_thread(sys.stdin.read)

    pools = [multiprocessing.get_context(method).Pool(1) for method in ("fork", "spawn")]
    await agent.enqueue(name, 1)
    await take(name, 1, handle)
    for pool in pools:
        pool.close()
        pool.join()


async def nesting():
    async with agent.lock(name + "-outer") as held:
        say("held")
        await held.stopping.wait()
        await helper()


async def unrelated():
    await agent.enqueue(name + "-earlier", 1)
    await take(name + "-earlier", 1, lambda job: helper())
    say("idle")
    await asyncio.to_thread(sys.stdin.read)
    with expect.assertRaises(latchkey.Unavailable):
        await enter(agent.lock(name, wait=0))
    say("refused")
    async with agent.lock(name) as held:
        expect.assertFalse(held.stopping.is_set())


async def blocked():
    with expect.assertRaises(latchkey.Lost):
        async with agent.lock(name) as held:
            append("fenced", held.token)
            say("held")
            ctypes.PyDLL(None).read(0, ctypes.create_string_buffer(1), 1)  # keeps the GIL, so that no thread runs
            expect.assertRaises(latchkey.Lost, held.check)
            expect.assertTrue(held.lost.is_set())
            append("fenced", held.token)  # in spite of that
    await asyncio.sleep(0)  # the loss cancels nothing behind the block


async def count():
    for _ in range(30):
        async with agent.lock(name) as held:
            with open(name + ".count", "r+") as f:
                n = int(f.read())
                await asyncio.sleep(0.002)
                f.seek(0)
                f.write(str(n + 1))
            append("fenced", held.token)


async def produce():
    for n in itertools.count():
        for key in (f"asyncio-{i}" for i in range(4)):
            await agent.enqueue(name, {"key": key, "n": n}, group=key)
            await agent.publish(name, {"key": key, "n": n}, key=key, max_age=3600)
            append("added", "asyncio", key, n)
        if await is_set_within(stop, 0.2):
            return


async def work():
    def handler(file):
        async def handle(delivery):
            if delivery.value["n"] % 10 == 3 and delivery.attempt == 1:
                raise latchkey.Retry(0.01)
            delivery.check()
            append(file, "asyncio", delivery.value["key"], delivery.value["n"])
        return handle

    await asyncio.gather(
        agent.work(name, handler("jobs"), concurrency=2, stop=stop),
        agent.consume(name, "g", handler("messages"), concurrency=2, stop=stop, max_age=3600),
    )


async def subscribe():
    async for message in agent.subscribe(name, earliest=True, stop=stop, max_age=3600):
        append("events", "asyncio", message.value["key"], message.value["n"])


async def receive(messages):
    """Is anext, which Python 3.9 lacks."""
    return await messages.__anext__()


async def trimmed():
    messages = await agent.subscribe(name)
    await agent.publish(name, 1)
    await receive(messages)
    say("subscribed")
    second = await receive(messages)
    expect.assertEqual(second.value, 2)


async def deleted():
    messages = await agent.subscribe(name, max_age=3600)
    await agent.publish(name, 1)
    await receive(messages)
    say("subscribed")
    with expect.assertRaises(latchkey.Gap):
        await receive(messages)


async def values():
    queue = name + "/a"
    for value in ({"to": "\u00e4\u2028\n\U0001f511"}, "text", None):
        added = await agent.enqueue(queue, value, group="a b&c", headers={"kind": "x:y"})
        [job] = await take(queue, 1)
        expect.assertEqual((job.id, job.value, job.key, job.headers), (added, value, "a b&c", {"kind": "x:y"}))
        expect.assertIs(job.value, job.value)
        expect.assertLess(abs(datetime.datetime.now(datetime.timezone.utc) - job.time), datetime.timedelta(hours=1))
    for data in (b"", b"\xff\x00", b"x" * 500_000):
        await agent.enqueue(queue, data)
        [job] = await take(queue, 1)
        expect.assertEqual(job.data, data)

    messages = await agent.subscribe(name, max_age=3600)
    added = [await agent.publish(name, n, key="k", idempotency_key=f"\u20ac {n}") for n in (0, 0, 1)]
    first = await receive(messages)
    expect.assertEqual(added[:2], [first.id, first.id])
    second = await receive(agent.subscribe(name, after=first.position))
    expect.assertEqual(second.value, 1)
    with expect.assertRaises(latchkey.Gap) as raised:
        await receive(agent.subscribe(name, after="another-1.0"))
    oldest = await receive(agent.subscribe(name, after=raised.exception.position))
    expect.assertEqual(oldest.uid, first.uid)


async def slashed():
    async with agent.lock(name), agent.lock(name + "/", wait=0), agent.lead(name + "//", "address") as leader:
        await leader.release()


async def failures():
    await failing_handlers()
    await agent.enqueue(name, "last")
    await refused_calls()
    [job] = await take(name, 1)
    expect.assertEqual(job.value, "last")
    await silent_agent()


async def failing_handlers():
    async def fail(job):
        raise [KeyError("to"), latchkey.Retry(0), latchkey.Discard("for good")][job.attempt - 1]

    async def postpone(job):
        raise latchkey.Retry(1e12)

    async def decode(job):
        return job.value

    await agent.enqueue(name + "/never", 1)
    await take(name + "/never", 1, postpone)
    await agent.enqueue(name, 1)
    attempts = await take(name, 3, fail)
    expect.assertEqual(attempts[1].last_error, "KeyError('to')")
    await agent.enqueue(name, b"not JSON")
    await take(name, 1, decode)


async def refused_calls():
    def generator(job):
        yield

    async def async_generator(job):
        yield

    stranger = latchkey.AsyncAgent(token="wrong")
    for error, call in (
        (latchkey.Full, lambda: agent.enqueue(name, 2, max_length=1)),
        (TypeError, lambda: agent.work(name, generator)),
        (TypeError, lambda: agent.work(name, async_generator)),
        (ValueError, lambda: agent.enqueue(name, float("nan"))),
        (TypeError, lambda: agent.enqueue(name, 1, idempotency_key=7)),
        (ValueError, lambda: enter(agent.lock(name, wait=-1))),
        (latchkey.Refused, lambda: agent.work("a//b", ignore, concurrency=3)),
        (latchkey.Refused, lambda: agent.subscribe(name + "-missing")),
        (latchkey.Refused, lambda: enter(stranger.lock(name))),
        (latchkey.Refused, lambda: stranger.enqueue(name, b"x" * 900_000)),
    ):
        with expect.assertRaises(error):
            await call()
    await enter(agent.lock(name, wait=sys.maxsize))
    await agent.publish(name + "-forever", 1, max_age=sys.maxsize)


async def silent_agent():
    silent = latchkey.AsyncAgent(f"unix://{name}.sock", timeout=0.2)
    with expect.assertRaises(latchkey.Unavailable):
        await silent.enqueue(name, 1)
    with expect.assertRaises(latchkey.Unavailable):
        await enter(silent.lock(name, wait=0.2))
    with socket.socket(socket.AF_UNIX) as listener, expect.assertRaises(latchkey.Unavailable):
        listener.bind(name + ".sock")
        listener.listen()
        await latchkey.AsyncAgent(f"unix://{name}.sock", timeout=0.2).enqueue(name, 1)  # without a stream, nothing is sent


async def signatures():
    def calls(kind):
        return {call for call in dir(kind) if not call.startswith("_")} | {"__init__"}

    def parameters(kind, call):
        signature = inspect.signature(getattr(kind, call))
        return [(parameter.name, parameter.kind, parameter.default) for parameter in signature.parameters.values()]

    expect.assertEqual(calls(latchkey.AsyncAgent), calls(latchkey.Agent))
    for call in calls(latchkey.Agent):
        expect.assertEqual(parameters(latchkey.AsyncAgent, call), parameters(latchkey.Agent, call), call)


async def main():
    global stop
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await globals()[scenario]()


if __name__ == "__main__":
    if scenario == "forking":  # a fork shares an epoll object, so a child that closes its loop would break the parent's
        selectors.DefaultSelector = selectors.PollSelector
    if scenario == "processes":  # its tests make their own loops
        unittest.main("async_processes", argv=[scenario])
    else:
        asyncio.run(main())
