"""Batches and their follow-ups."""

import functools
import unittest

import latchkey
from case import Case, done, ignore, raising, soon, until


class Batches(Case):
    async def follow_up(self, *, succeeds):
        """Returns the set's next follow-up."""
        wrong = []

        async def other(job):
            wrong.append(job)

        def call(handler, stop):
            return self.agent.follow_up(self.name, *((handler, other) if succeeds else (other, handler)), stop=stop)

        (job,) = await self.handle(lambda job: self.assertRaises(latchkey.Refused, job.repeat, delay=1), call=call)
        self.assertEqual(wrong, [])
        return job

    async def test_success(self):
        async def add_more(job):
            await done(self.agent.batch_of(self.name, job).add(self.name, "more", 4))

        async with self.agent.batch(self.name, "b", {"to": "ada"}) as batch:
            self.assertEqual(batch.id, "b")
            await done(batch.add(self.name, "one", 1))
            await done(batch.add_all(self.name, {"one": 1, "two": 2}))
            await done(batch.add_all(self.name, [("three", 3)]))
            await done(batch.add_all(self.name, {}))
            self.assertFalse((await self.agent.batch_status(self.name, "b")).sealed)
        await self.refuses(latchkey.Pending, "", self.agent.wait_batch(self.name, "b", timeout=0))
        await self.refuses(latchkey.Exists, "", self.enter(self.agent.batch(self.name, "b", {"to": "ada"})))

        jobs = await self.handle(add_more, ignore, ignore, ignore)
        self.assertEqual(sorted(job.value for job in jobs), [1, 2, 3, 4])
        status = await soon(self.agent.wait_batch(self.name, "b"))
        self.assertEqual((status.succeeded, status.pending, status.sealed, status.error), (4, 0, True, None))
        job = await self.follow_up(succeeds=True)
        self.assertEqual((job.value, job.batch.id, job.batch.succeeded), ({"to": "ada"}, "b", 4))

    async def test_failure(self):
        async with self.agent.batch(self.name, "b", allow_retry=True) as batch:
            await done(batch.add(self.name, "one", 1))
        await self.handle(raising(latchkey.Discard("bad")))
        failed = await self.refuses(latchkey.Failed, "", self.agent.wait_batch(self.name, "b"))
        self.assertEqual((failed.status.failed, failed.status.retryable), (1, True))
        job = await self.follow_up(succeeds=False)
        self.assertEqual((job.value, job.batch.error), (None, failed.status.error))

    async def test_exception_leaves_it_unsealed(self):
        jobs = {str(n): n for n in range(2100)}
        with self.assertRaises(KeyError):
            async with self.agent.batch(self.name, "b") as batch:
                await done(batch.add(self.name, "0", 0))
                raise KeyError
        self.assertFalse((await self.agent.batch_status(self.name, "b")).sealed)
        self.assertRaises(latchkey.Lost, batch.add, self.name, "late", 1)
        async with self.agent.batch(self.name, "b") as batch:
            await done(batch.add_all(self.name, jobs))
        status = await self.agent.batch_status(self.name, "b")
        self.assertEqual((status.sealed, status.pending), (True, len(jobs)))

    async def test_second_attempt_finds_its_batch(self):
        async def start(job):
            async with self.agent.batch(self.name, "b", job=job) as batch:
                await done(batch.add(self.name + "-parts", "one", 1))
            if job.attempt == 1:
                raise latchkey.Retry(0)

        await self.agent.enqueue(self.name, 1)
        await self.handle(start, start, call=functools.partial(self.agent.work, self.name, ttl=60))
        self.assertEqual((await self.values(self.name), await self.values(self.name + "-parts")), ([], [1]))

    async def test_canceled_job_logs_nothing(self):
        async def start(job):
            async with self.agent.batch(self.name, "b", job=job) as batch:
                await self.agent.cancel(self.name, job.id)
                await until("the loss", batch.lost.is_set)

        await self.agent.enqueue(self.name, 1)
        await self.handle(start)
        self.assertEqual(self.warnings, [])

    async def test_mistakes(self):
        await self.refuses(latchkey.NotFound, "", self.agent.batch_status(self.name, "b"))
        await self.refuses(latchkey.NotFound, "", self.agent.wait_batch(self.name, "b"))
        await self.refuses(TypeError, "handler", self.agent.follow_up(self.name, ignore, None))
        self.assertRaisesRegex(TypeError, "job='id'", self.agent.batch_of, self.name, "id")
        with self.assertRaisesRegex(TypeError, "id=None"):
            await self.enter(self.agent.batch(self.name, None))
        async with self.agent.batch(self.name, "b") as batch:
            self.assertRaisesRegex(TypeError, "pairs", batch.add_all, self.name, ["ab"])
            self.assertRaisesRegex(TypeError, "key=None", batch.add, self.name, None, 1)
            await done(batch.add(self.name, "one", 1))
            with self.assertRaises(latchkey.Refused):
                await done(batch.add(self.name, "two", 2, priority="high"))
            await done(batch.add(self.name, "two", 2))
        self.assertTrue((await self.agent.batch_status(self.name, "b")).sealed)

    async def test_two_inputs_prevent_the_seal(self):
        with self.assertRaisesRegex(latchkey.Refused, "another value"):
            async with self.agent.batch(self.name, "b") as batch:
                await done(batch.add(self.name, "one", 1))
                with self.assertRaisesRegex(latchkey.Refused, "another value"):
                    await done(batch.add(self.name, "one", 2))
        self.assertFalse((await self.agent.batch_status(self.name, "b")).sealed)


unittest.main()
