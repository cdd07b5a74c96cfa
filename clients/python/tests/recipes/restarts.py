"""The calls that outlast their agent."""

import asyncio
import unittest

import latchkey
from case import HOUR, Case, ask, done, ignore, listed, soon, until
from latchkey._grant import _held


class Restarts(Case):
    async def test_waits_continue(self):
        ticks = self.name + "-ticks"
        ask("close-gate", self.name)
        gate = asyncio.ensure_future(self.agent.wait_gate(self.name))
        id = await self.agent.enqueue(self.name, 1, keep_result=HOUR)
        changes = self.agent.watch(self.name, id)
        await soon(changes.__anext__())
        rest = asyncio.ensure_future(listed(changes))
        async with self.running(self.agent.cron, ticks, "e", "@every 1s", 1):
            await until("a tick", lambda: self.values(ticks))
            ask("kill")
            permit = asyncio.ensure_future(self.agent.limit(self.name, "", 1, 1))
            await until("a failed attempt", lambda: any("rate limit" in warning for warning in self.warnings))
            ask("start")
            before = len(await self.values(ticks))

            async def has_ticked():
                return len(await self.values(ticks)) > before

            await until("another tick", has_ticked)
        await soon(permit)
        ask("open-gate", self.name)
        await soon(gate)
        await self.handle(ignore)
        states = [info.state for info in await soon(rest)]
        self.assertEqual((states[-1], states.count("ready")), ("done", 0))

    async def test_drain_has_collected_jobs_handled(self):
        following = self.name + "-next"

        async def handler(jobs):
            for job in jobs:
                await done(job.enqueue(following, job.attempt))

        await self.agent.enqueue_many(self.name, range(2))
        async with self.running(self.agent.work_many, self.name, handler, size=3, wait=HOUR, ttl=HOUR):
            await until("both have arrived", lambda: len(_held) == 2)
            ask("terminate")
            await until("both are handled", lambda: not _held)
            ask("await-exit")
            ask("start")
        self.assertEqual((await self.values(self.name), await self.values(following)), ([], [1, 1]))

    async def test_enqueue_many_adds_each_job_once(self):
        count = 20_000
        adding = asyncio.ensure_future(self.agent.enqueue_many(self.name, range(count)))
        await asyncio.sleep(0)
        ask("kill-after-first-job", self.name)
        ask("start")
        ids = await soon(adding)
        jobs = {job.id: job.value async for job in self.agent.items(self.name)}
        self.assertEqual(jobs, dict(zip(ids, range(count))))

    async def test_batch_is_lost_and_continued(self):
        with self.assertRaises(latchkey.Lost):
            async with self.agent.batch(self.name, "b") as batch:
                await done(batch.add(self.name, "one", 1))
                ask("kill")
                ask("start")
                await done(batch.add(self.name, "two", 2))
        self.assertFalse((await self.agent.batch_status(self.name, "b")).sealed)
        async with self.agent.batch(self.name, "b") as batch:
            await done(batch.add_all(self.name, {"one": 1, "two": 2}))
        self.assertEqual(sorted(await self.values(self.name)), [1, 2])


unittest.main()
