"""The end of asyncio.run, and of the process, leaves nothing held."""

import asyncio
import subprocess
import sys
import unittest

import latchkey
from case import PATIENCE, Case, main, until_clean

PROGRAM = """
import asyncio, signal, socket, sys, time, latchkey

name = sys.argv[1]
agent = latchkey.AsyncAgent()
tasks = []

def delay_requests(seconds):
    send = socket.socket.send

    def send_later(sock, data):
        if sock.family == socket.AF_INET:  # the others wake threads
            time.sleep(seconds)
        return send(sock, data)

    socket.socket.send = send_later

async def main():
    holds = asyncio.Queue()

    async def keep(held):
        holds.put_nowait(held)
        await asyncio.Event().wait()

    async def lock():
        async with agent.lock(name) as held:
            await keep(held)

    async def follow():
        async for _ in agent.subscribe(name, max_age=3600):
            pass

    for call in lock(), lock(), follow(), agent.work(name, keep, concurrency=2):
        tasks.append(asyncio.create_task(call))
    await holds.get()
    await holds.get()
    {end}

signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job inherits SIG_IGN
try:
    asyncio.run(main())
except KeyboardInterrupt:
    sys.exit(130)
"""


class OfTheProcess(Case):
    async def assert_clean_exit(self, end, status):
        await self.enqueue(0)
        command = [sys.executable, "-B", "-c", PROGRAM.format(end=end), self.name]
        result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
        self.assertEqual(result.stderr, "")
        self.assertEqual(result.returncode, status)
        await until_clean()
        job = await self.complete_one(self.work)
        self.assertEqual(job.attempt, 1, job.last_error)

    async def test_return(self):
        await self.assert_clean_exit("return", 0)

    async def test_releases_that_outlast_the_loop(self):
        await self.assert_clean_exit("delay_requests(0.6)", 0)

    async def test_sys_exit(self):
        await self.assert_clean_exit("sys.exit(3)", 3)

    async def test_interrupt(self):
        await self.assert_clean_exit("signal.raise_signal(signal.SIGINT); await keep(None)", 130)


class OfALoop(unittest.TestCase):
    def test_agent_serves_the_next_loop(self):
        agent = latchkey.AsyncAgent()

        async def use():
            async with agent.lock(self.id(), wait=0) as held:
                await asyncio.gather(*(agent.enqueue(self.id(), 0) for _ in range(70)))  # some wait for their turn
            await held.lost.wait()
            return held.token

        first = asyncio.run(use())
        second = asyncio.run(use())
        self.assertLess(first, second)


if __name__ == "__main__":
    main()
