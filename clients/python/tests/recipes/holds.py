"""TTLs, the kinds of locks, rates, gates and barriers."""

import asyncio
import functools
import unittest

import latchkey
from case import Case, ask, done, ignore, is_async, soon, until


class Locks(Case):
    async def test_ttl(self):
        async with self.agent.lock(self.name, ttl=45) as first:
            await self.refuses(latchkey.Held, "", self.enter(self.agent.lock(self.name, wait=0)))
            ask("expect-ttl", 45)
            async with self.agent.lead(self.name + "-leader", "me", ttl=76.5):
                ask("expect-ttl", 77)
        self.assertGreater((await self.enter(self.agent.lock(self.name, wait=0))).token, first.token)

        await self.agent.enqueue(self.name, 1)
        await self.handle(lambda _: ask("expect-ttl", 99), call=functools.partial(self.agent.work, self.name, ttl=99))

    async def test_bad_ttl(self):
        await self.refuses(latchkey.Refused, "ttl", self.enter(self.agent.lock(self.name, ttl=0.5)))
        await self.refuses(latchkey.Refused, "ttl", self.agent.work(self.name, ignore, ttl=10**6))
        with self.assertRaisesRegex(TypeError, "ttl='30s'"):
            await self.enter(self.agent.lock(self.name, ttl="30s"))

    async def test_read_write(self):
        async with self.agent.read_lock(self.name), self.agent.read_lock(self.name, wait=0):
            await self.refuses(latchkey.Held, "", self.enter(self.agent.write_lock(self.name, wait=0)))
        async with self.agent.write_lock(self.name, wait=0) as held:
            self.assertGreater(held.token, 0)
            await self.refuses(latchkey.Held, "", self.enter(self.agent.read_lock(self.name, wait=0)))
        self.assertEqual(self.warnings, [])

    async def test_nested_read_lock_is_reported(self):
        """It waits forever if a writer comes between the two."""

        def nest():
            with latchkey.Agent().read_lock(self.name), latchkey.Agent().read_lock(self.name):
                pass

        if is_async:
            async with self.agent.read_lock(self.name), self.agent.read_lock(self.name):
                pass
        else:
            await soon(asyncio.to_thread(nest))
        (warning,) = self.warnings
        self.assertRegex(warning, "read lock .* not reentrant")

    async def test_semaphore(self):
        async with self.agent.semaphore(self.name, 3, permits=2) as permit, self.agent.semaphore(self.name, 3):
            self.assertFalse(hasattr(permit, "token"))
            await self.refuses(latchkey.Held, "", self.enter(self.agent.semaphore(self.name, 3, wait=0)))
            await self.refuses(latchkey.Refused, "", self.enter(self.agent.semaphore(self.name, 4, wait=0)))
        await self.enter(self.agent.semaphore(self.name, 3, permits=3, wait=0))
        await self.refuses(latchkey.Refused, "4", self.enter(self.agent.semaphore(self.name, 3, permits=4)))
        with self.assertRaisesRegex(TypeError, "limit=None"):
            await self.enter(self.agent.semaphore(self.name, None))
        self.assertEqual(self.warnings, [])


class Rates(Case):
    async def test_limit(self):
        await self.agent.limit(self.name, "a", 0.001, 2, n=2, wait=0)
        for wait in (0, 0.1):
            limited = await self.refuses(latchkey.Limited, "", self.agent.limit(self.name, "a", 0.001, 2, wait=wait))
            self.assertAlmostEqual(limited.retry_after, 1000, delta=200)
        await self.agent.limit(self.name, "", 0.001, 2, wait=0)
        for _ in range(3):
            await soon(self.agent.limit(self.name + "-fast", "a", 20, 1))

    async def test_bad_limit(self):
        await self.refuses(latchkey.Refused, "3", self.agent.limit(self.name, "a", 1, 2, n=3))
        await self.refuses(latchkey.Refused, "-1", self.agent.limit(self.name, "a", -1, 2))
        await self.refuses(TypeError, "key=None", self.agent.limit(self.name, None, 1, 2))
        await self.refuses(TypeError, "rate='1'", self.agent.limit(self.name, "a", "1", 2))
        await self.refuses(ValueError, "wait=-1", self.agent.limit(self.name, "a", 1, 2, wait=-1))

    async def test_limited_handler_is_snoozed(self):
        async def wrapping(_):
            try:
                await self.agent.limit(self.name, "a", 0.001, 1, wait=0)
            except latchkey.Limited as limited:
                raise RuntimeError("send") from limited

        await self.agent.limit(self.name, "a", 0.001, 1)
        job = await self.agent.enqueue(self.name, 1)
        await self.handle(wrapping)
        info = await self.agent.get(self.name, job)
        self.assertEqual((info.state, info.attempts, self.warnings), ("delayed", 0, []))


class Barriers(Case):
    async def test_gate(self):
        await self.agent.wait_gate(self.name, wait=0)
        ask("close-gate", self.name)
        waiting = asyncio.ensure_future(self.agent.wait_gate(self.name))
        for wait in (0, 0.1):
            await self.refuses(latchkey.Held, "closed", self.agent.wait_gate(self.name, wait=wait))
        self.assertFalse(waiting.done())
        ask("open-gate", self.name)
        await soon(waiting)

    async def test_parties_leave_together(self):
        parties = {}

        async def first():
            async with self.agent.barrier(self.name, 2, member="a") as party:
                parties["a"] = party

        leaving = asyncio.ensure_future(first())
        async with self.agent.barrier(self.name, 2, member="b") as party:
            await until("the first party leaves", lambda: "a" in parties and parties["a"].lost.is_set())
            await asyncio.wait([leaving], timeout=0.3)
            self.assertFalse(leaving.done())
        await soon(leaving)
        self.assertEqual((party.parties, party.members[party.index], sorted(party.members)), (2, "b", ["a", "b"]))
        self.assertEqual((parties["a"].members, parties["a"].token), (party.members, party.token))

    async def test_exception_breaks_the_barrier(self):
        inside = asyncio.Event()

        async def working():
            async with self.agent.barrier(self.name, 3) as party:
                inside.set()
                await until("the loss", party.lost.is_set)
                party.check()

        async def failing():
            async with self.agent.barrier(self.name, 3):
                await inside.wait()
                raise KeyError("no disk")

        calls = [failing(), working(), self.enter(self.agent.barrier(self.name, 3))]
        errors = await soon(asyncio.gather(*calls, return_exceptions=True))
        self.assertEqual([type(error) for error in errors], [KeyError, latchkey.Broken, latchkey.Broken])
        self.assertIn("no disk", str(errors[1]))

    async def test_release_breaks_the_barrier(self):
        other = asyncio.ensure_future(self.enter(self.agent.barrier(self.name, 2)))
        async with self.agent.barrier(self.name, 2) as party:
            await done(party.release())
        await self.refuses(latchkey.Broken, "", other)

    async def test_bad_barrier(self):
        await self.refuses(latchkey.Held, "", self.enter(self.agent.barrier(self.name, 2, wait=0.1)))
        await self.refuses(latchkey.Refused, "", self.enter(self.agent.barrier(self.name, 0)))
        with self.assertRaisesRegex(TypeError, "parties='2'"):
            await self.enter(self.agent.barrier(self.name, "2"))


unittest.main()
