"""The scenarios of interop/agent/burst_test.go for AsyncAgent. burst.py is its twin."""

import asyncio
import contextlib
import itertools
import time

import latchkey
from common import expect, name, scenario

LIMIT = 4  # of the agent
LARGE = 100  # callers of a large burst
TIMEOUT = 0.5
PROGRESS_TIMEOUT = 2  # longer than a loaded machine takes to read a refusal
ADVICE = f"{LIMIT} requests .* limit.* fewer .*--max-requests"

agent = latchkey.AsyncAgent(timeout=PROGRESS_TIMEOUT if scenario in ("gaining", "releasing") else TIMEOUT)


def lock(suffix, **options):
    return agent.lock(f"{name}/{suffix}", **options)


async def take(suffix, seconds=0, **options):
    async with lock(suffix, **options):
        await asyncio.sleep(seconds)


async def nest(suffix, **options):
    async with lock("outer"):
        await take(suffix, **options)


async def take_after(event, suffix):
    await event.wait()
    await take(suffix)


async def deadlock(room=LIMIT):
    entered = []
    full = asyncio.Event()

    async def transfer(i):
        async with lock(f"from{i}"):
            entered.append(i)
            if len(entered) == room:
                full.set()
            await take_after(full, f"to{i}")

    results = await asyncio.gather(*map(transfer, range(LIMIT + 1)), return_exceptions=True)
    errors = [error for error in results if error]
    expect.assertTrue(errors)
    for error in errors:
        expect.assertIs(type(error), latchkey.Unavailable)
        expect.assertRegex(str(error), ADVICE)


async def large():
    entered = []
    all_hold = asyncio.Event()

    async def transfer(i):
        async with lock(f"from{i}"):
            entered.append(i)
            if len(entered) == LARGE:
                all_hold.set()
            await all_hold.wait()
            began = time.monotonic()
            with expect.assertRaisesRegex(latchkey.Unavailable, ADVICE):
                await take("full")
            return time.monotonic() - began

    expect.assertLess(max(await asyncio.gather(*map(transfer, range(LARGE)))), LARGE * TIMEOUT / 2)


async def single():
    await asyncio.gather(*(take(i, 2 if i < LIMIT else 0) for i in range(LIMIT + 1)))


async def single_inside_lock():
    async with lock("outer"):
        await single()


async def waiting_inside_lock():
    async with lock("outer"):
        await asyncio.gather(take("first/busy"), take("second/busy"))


async def deadlock_inside_lock():
    async with lock("outer"):
        await deadlock(room=LIMIT - 1)


async def gaining():
    nested = asyncio.create_task(nest("paced"))
    async with contextlib.AsyncExitStack() as stack:
        names = itertools.count()
        while not nested.done():
            await stack.enter_async_context(lock(next(names), wait=60))
            await asyncio.sleep(0.1)
    await nested


async def releasing():
    async with contextlib.AsyncExitStack() as stack:
        holds = [await stack.enter_async_context(lock(i)) for i in range(40)]
        nested = asyncio.create_task(nest("paced"))
        while holds and not nested.done():
            await holds.pop().release()
            await asyncio.sleep(0.15)
    await nested


async def bystander():
    held = asyncio.Event()
    other = asyncio.create_task(take_after(held, "busy"))
    async with lock("outer"):
        held.set()
        await other


async def ended():
    released = asyncio.Event()
    async with lock("outer"):
        child = asyncio.create_task(take_after(released, "busy"))
    released.set()
    await child


async def outage():
    await nest("outage")


async def flapping():
    await nest("flapping")


async def contended():
    async with lock("inner"):
        nested = asyncio.create_task(nest("inner"))
        await asyncio.sleep(4 * TIMEOUT)
    await nested


async def with_wait():
    await nest("busy", wait=60)


async def leading():
    async with lock("outer"), agent.lead(f"{name}/busy"):
        pass


async def leader():
    async with agent.lead(f"{name}/outer"):
        await take("busy")


async def handler():
    stop = asyncio.Event()
    done = []

    async def handle(job):
        stop.set()
        await take("busy")
        done.append(job)

    await latchkey.AsyncAgent().enqueue(name, 1)
    async with lock("outer"):
        await agent.work(name, handle, stop=stop)
        expect.assertTrue(done)
        with expect.assertRaisesRegex(latchkey.Unavailable, ADVICE):
            await take("again/busy")


asyncio.run(globals()[scenario]())
