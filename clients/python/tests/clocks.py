"""A caller whose clock is $CLOCK_OFFSET seconds ahead: clocks.py SCENARIO NAME. clients/node/tests/clocks.mjs is its twin.

It uses AsyncAgent if $CLIENT is asyncio.
"""

import asyncio
import os
import sys
import threading
import time

import latchkey

scenario, name = sys.argv[1:]
true_time = time.time


def shifted_time() -> float:
    return true_time() + float(os.environ["CLOCK_OFFSET"])


def job(agent: latchkey.Agent) -> None:
    done = threading.Event()

    def handle(delivery: latchkey.Delivery) -> None:
        print("attempt", delivery.attempt, flush=True)
        done.set()

    agent.work(name, handle, stop=done)


async def async_job(agent: latchkey.AsyncAgent) -> None:
    done = asyncio.Event()

    async def handle(delivery: latchkey.AsyncDelivery) -> None:
        print("attempt", delivery.attempt, flush=True)
        done.set()

    await agent.work(name, handle, stop=done)


def lock(agent: latchkey.Agent) -> None:
    with agent.lock(name):
        print("held", flush=True)
        sys.stdin.read()
    print("released")


async def async_lock(agent: latchkey.AsyncAgent) -> None:
    async with agent.lock(name):
        print("held", flush=True)
        await asyncio.to_thread(sys.stdin.read)
    print("released")


time.time = shifted_time
try:
    if os.environ["CLIENT"] == "asyncio":
        asyncio.run(globals()["async_" + scenario](latchkey.AsyncAgent(timeout=300)))
    else:
        globals()[scenario](latchkey.Agent(timeout=300))
except latchkey.Lost:
    print("lost")
