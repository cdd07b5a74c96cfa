"""What only AsyncAgent has: calls that are not awaited, and cancellations."""

import asyncio
import functools
import unittest

import latchkey
from case import HOUR, Case, ignore, listed, soon, until


async def cancel(task):
    task.cancel()
    await soon(asyncio.wait([task]))
    assert task.cancelled(), task


class Unawaited(Case):
    async def test_completion_waits_for_enqueues(self):
        following = self.name + "-next"

        def handler(job):
            for n in range(20):
                job.enqueue(following, n, group="g")

        await self.agent.enqueue(self.name, 1)
        await self.handle(handler)
        jobs = await self.handle(*[ignore] * 20, call=functools.partial(self.agent.work, following))
        self.assertEqual([job.value for job in jobs], list(range(20)))

    async def test_error_fails_the_attempt(self):
        def handler(job):
            job.enqueue(self.name + "-next", 1)
            job.enqueue(self.name + "-next", 2, group="g", tenant="t")

        id = await self.agent.enqueue(self.name, 1, attempts=1, keep_result=HOUR)
        await self.handle(handler)
        await self.refuses(latchkey.Dead, "Refused", self.agent.wait(self.name, id))
        self.assertEqual(await self.values(self.name + "-next"), [])
        await until("the warning", lambda: any("did not await" in warning for warning in self.warnings))

    async def test_seal_waits_for_adds(self):
        async with self.agent.batch(self.name, "b") as batch:
            for n in range(100):
                batch.add(self.name, str(n), n)
        status = await self.agent.batch_status(self.name, "b")
        self.assertEqual((status.sealed, status.pending), (True, 100))

    async def test_error_prevents_the_seal(self):
        with self.assertRaises(latchkey.Refused):
            async with self.agent.batch(self.name, "b") as batch:
                batch.add(self.name, "", 1)
        self.assertFalse((await self.agent.batch_status(self.name, "b")).sealed)


class Cancellations(Case):
    async def test_nothing_stays_held(self):
        async def hold(block):
            async with block:
                await asyncio.Event().wait()

        for kind, new_block in (("s", functools.partial(self.agent.semaphore, limit=1)), ("w", self.agent.write_lock)):
            for round in range(12):
                task = asyncio.ensure_future(hold(new_block(self.name + kind, ttl=HOUR)))
                await asyncio.sleep(round / 1000)
                await cancel(task)
            await soon(self.enter(new_block(self.name + kind)))

    async def test_batch_stays_unsealed(self):
        added = asyncio.Event()

        async def fill():
            async with self.agent.batch(self.name, "b") as batch:
                await batch.add(self.name, "one", 1)
                added.set()
                await asyncio.Event().wait()

        task = asyncio.ensure_future(fill())
        await soon(added.wait())
        await cancel(task)
        self.assertFalse((await self.agent.batch_status(self.name, "b")).sealed)

    async def test_party_has_left_all_the_same(self):
        parties = []

        async def leave():
            async with self.agent.barrier(self.name, 2) as party:
                parties.append(party)

        task = asyncio.ensure_future(leave())
        async with self.agent.barrier(self.name, 2):
            await until("the other party leaves", lambda: parties)
            await cancel(task)

    async def test_limit_is_withdrawn(self):
        await self.agent.limit(self.name, "", 0.001, 1)
        task = asyncio.ensure_future(self.agent.limit(self.name, "", 0.001, 1))
        await asyncio.wait([task], timeout=0.2)
        await cancel(task)

        async def has_no_reservation():
            limited = await self.refuses(latchkey.Limited, "", self.agent.limit(self.name, "", 0.001, 1, wait=0))
            return limited.retry_after <= 1000

        await until("the permit is returned", has_no_reservation)

    async def test_cron_is_withdrawn(self):
        task = asyncio.ensure_future(self.agent.cron(self.name, "e", "@every 1s", 1))
        await until("a tick", lambda: self.values(self.name))
        await cancel(task)
        ticks = await self.values(self.name)
        await asyncio.sleep(2.5)
        self.assertLessEqual(len(await self.values(self.name)), len(ticks) + 1)  # one may have been in flight

    async def test_watch_continues(self):
        id = await self.agent.enqueue(self.name, 1, keep_result=HOUR)
        changes = self.agent.watch(self.name, id)
        await changes.__anext__()
        await self.refuses(asyncio.TimeoutError, "", asyncio.wait_for(changes.__anext__(), 0.05))
        await self.handle(ignore)
        self.assertEqual((await soon(listed(changes)))[-1].state, "done")

    async def test_work_many_gives_its_jobs_back(self):
        calls = []

        async def handler(jobs):
            calls.append(jobs)
            await asyncio.Event().wait()

        async def count(state):
            return len(await self.values(self.name, state=state))

        async def are_running():
            return calls and await count("running") == 3

        async def are_ready():
            return await count("ready") == 3

        await self.agent.enqueue_many(self.name, range(3))
        task = asyncio.ensure_future(self.agent.work_many(self.name, handler, size=2, wait=HOUR, concurrency=2))
        await until("two are handled, and one is collected", are_running)
        await cancel(task)
        await until("all are back", are_ready)
        self.assertEqual([job.attempts async for job in self.agent.items(self.name)], [0, 0, 0])

    async def test_work_many_is_canceled_when_all_are_lost(self):
        async def handler(jobs):
            with self.assertRaises(asyncio.CancelledError):
                for job in jobs:
                    await self.agent.cancel(self.name, job.id)
                await asyncio.Event().wait()

        await self.agent.enqueue_many(self.name, range(2))
        await self.handle(handler, call=functools.partial(self.agent.work_many, self.name, size=2, wait=HOUR))


unittest.main()
