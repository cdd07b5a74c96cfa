"""AsyncAgent's side of interop/agent/browsers_test.go: async_browsers.py SCENARIO NAME."""

import asyncio
import sys
import threading
import unittest

import latchkey

BROWSERS = 10_000
ROUNDS = 4

scenario, name = sys.argv[1:]
agent = latchkey.AsyncAgent(timeout=300)
expect = unittest.TestCase()


async def tell_and_wait(text):
    print(text, flush=True)
    await asyncio.to_thread(sys.stdin.read)


async def pattern():
    messages = agent.subscribe(f"{name}/*", match=True)
    for topic, value in ("eu", 1), ("eu/deeper", 0), ("us", 2):
        await agent.publish(f"{name}/{topic}", value, max_age=3600)
    first = await messages.__anext__()
    expect.assertEqual((first.topic, first.value), (f"{name}/eu", 1))
    second = await agent.subscribe(f"{name}/*", match=True, after=messages.position).__anext__()
    expect.assertEqual((second.topic, second.value), (f"{name}/us", 2))
    with expect.assertRaisesRegex(latchkey.Refused, "set match"):
        await agent.subscribe(f"{name}/*")
    with expect.assertRaisesRegex(latchkey.Refused, "whole segment"):
        await agent.subscribe(f"{name}*", match=True)


async def dropped():
    await agent.publish(name, "earlier", max_age=3600)
    messages = agent.subscribe(name)
    expect.assertRaises(RuntimeError, lambda: messages.position)
    await messages
    await messages.aclose()
    await agent.publish(name, "meanwhile")
    message = await agent.subscribe(name, after=messages.position).__anext__()
    expect.assertEqual((message.topic, message.value), (name, "meanwhile"))


async def trimmed():
    position = (await agent.subscribe(name)).position
    await agent.publish(name, "lost")
    await agent.publish(name, "kept")
    await tell_and_wait("published")
    messages = agent.subscribe(name, after=position)
    with expect.assertRaises(latchkey.Gap):
        await messages.__anext__()
    expect.assertEqual((await agent.subscribe(name, after=messages.position).__anext__()).value, "kept")


async def burst():
    """The messages arrive while the loop is blocked. Another task must run between them."""
    readers, values = 200, range(30)
    count = 0

    async def read(messages):
        nonlocal count
        for value in values:
            expect.assertEqual((await messages.__anext__()).value, value)
            count += 1

    subscriptions = await asyncio.gather(*[agent.subscribe(name, max_age=3600) for _ in range(readers)])
    await agent.publish(name, "first")
    await asyncio.gather(*[messages.__anext__() for messages in subscriptions])
    blocking = latchkey.Agent(timeout=300)
    for value in values:
        blocking.publish(name, value)
    reads = asyncio.gather(*[read(messages) for messages in subscriptions])
    while not reads.done():
        before = count
        await asyncio.sleep(0)
        expect.assertLess(count - before, 5 * readers)
    await reads


async def crowd():
    """Browser i drops after i % ROUNDS messages, and comes back for the others and for one after the agent's restart."""
    stop = asyncio.Event()

    async def read(messages, values):
        for value in values:
            expect.assertEqual((await messages.__anext__()).value, value)

    async def come_back(messages, count):
        await read(messages, range(count))
        await messages.aclose()
        resumed = agent.subscribe(name, after=messages.position, stop=stop)
        await read(resumed, range(count, ROUNDS))
        return resumed

    subscriptions = [agent.subscribe(name, max_age=3600) for _ in range(BROWSERS)]
    expect.assertLess(threading.active_count(), 100)
    await asyncio.gather(*subscriptions)
    for value in range(ROUNDS):
        await agent.publish(name, value)
    subscriptions = await asyncio.gather(*[come_back(messages, i % ROUNDS) for i, messages in enumerate(subscriptions)])
    last = asyncio.gather(*[read(messages, ["last"]) for messages in subscriptions])
    async with agent.lock(name, wait=0):
        pass
    await tell_and_wait("serving")
    await agent.publish(name, "last")
    await last
    ends = asyncio.gather(*[messages.__anext__() for messages in subscriptions], return_exceptions=True)
    await asyncio.sleep(0)  # the reads begin
    stop.set()
    expect.assertEqual({type(end) for end in await ends}, {StopAsyncIteration})


asyncio.run(globals()[scenario]())
