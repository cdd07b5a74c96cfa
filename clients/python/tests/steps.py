"""A holder whose clocks interop/agent/steps_test.go sets: steps.py SCENARIO NAME. clients/node/tests/steps.mjs is its twin.

It uses AsyncAgent if $CLIENT is asyncio. A line of input is COMMAND WALL MONOTONIC. It adds that many seconds to each
clock, and then runs the command:

    shift     prints ok, also before the hold has begun
    check     prints held or lost
    told      prints ok when the holder is told of a loss
    finish    returns from the holder's code
"""

import asyncio
import logging
import os
import queue
import sys
import threading
import time

import latchkey
from common import name, say, scenario

true_time = time.time
true_monotonic = time.monotonic
shifts = {"wall": 0.0, "monotonic": 0.0}
commands = queue.SimpleQueue()


def shift(wall, monotonic):
    shifts["wall"] += float(wall)
    shifts["monotonic"] += float(monotonic)


def read_commands():
    for line in open(0):  # a daemon thread must not keep the lock of sys.stdin at the exit
        command, *seconds = line.split()
        if command == "shift":
            shift(*seconds)
            say("ok")
        else:
            commands.put((command, seconds))


def say_whether_held(hold):
    try:
        hold.check()
    except latchkey.Lost:
        say("lost")
    else:
        say("held")


def obey(hold):
    say("begun")
    while True:
        command, seconds = commands.get()
        shift(*seconds)
        if command == "finish":
            return
        if command == "check":
            say_whether_held(hold)
        else:
            hold.lost.wait()
            say("ok")


async def async_obey(hold):
    """Obeys in a task of its own, so that it goes on after the cancellation that a loss causes."""
    canceled = asyncio.Event()

    async def run():
        say("begun")
        while True:
            command, seconds = await asyncio.to_thread(commands.get)
            shift(*seconds)
            if command == "finish":
                return
            if command == "check":
                say_whether_held(hold)
            else:
                await canceled.wait()
                say("ok")

    task = asyncio.create_task(run())
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        canceled.set()
        await task


def main():
    agent = latchkey.Agent()
    if scenario == "job":
        done = threading.Event()
        agent.work(name, lambda job: (obey(job), done.set()), stop=done)
        return
    with agent.lock(name) as hold:
        obey(hold)


async def async_main():
    agent = latchkey.AsyncAgent()
    if scenario == "job":
        done = asyncio.Event()

        async def handle(job):
            await async_obey(job)
            done.set()

        await agent.work(name, handle, stop=done)
        return
    async with agent.lock(name) as hold:
        await async_obey(hold)


logging.basicConfig(format="%(message)s", handlers=[logging.FileHandler(name + ".errors"), logging.StreamHandler(sys.stderr)])
time.time = lambda: true_time() + shifts["wall"]
time.monotonic = lambda: true_monotonic() + shifts["monotonic"]
threading.Thread(target=read_commands, daemon=True).start()
try:
    if os.environ["CLIENT"] == "asyncio":
        asyncio.run(async_main())
    else:
        main()
    say("finished")
except latchkey.Lost:
    say("lost")
