"""What a handler can do with its jobs: snoozes, time limits, enqueues, progress, and work_many."""

import asyncio
import functools
import unittest

import latchkey
from case import HOUR, Case, done, ignore, raising, soon, until
from latchkey._grant import _held


async def lose(job):
    await until("the loss", job.lost.is_set)
    job.check()


class Single(Case):
    async def test_snooze(self):
        await self.agent.enqueue(self.name, 1)
        await self.agent.publish(self.name, 1, max_age=HOUR)
        for call in (None, functools.partial(self.agent.consume, self.name, "g")):
            jobs = await self.handle(raising(latchkey.Snooze(0.05)), ignore, call=call)
            self.assertEqual([job.attempt for job in jobs], [1, 1])
        self.assertEqual(self.warnings, [])
        self.assertRaisesRegex(ValueError, "-1", latchkey.Snooze, -1)

    async def test_timeout(self):
        for own, default in ((2, None), (None, 2)):
            job = await self.agent.enqueue(self.name, 1, timeout=own, attempts=1, keep_result=HOUR)
            await self.handle(lose, call=functools.partial(self.agent.work, self.name, timeout=default))
            await self.refuses(latchkey.Dead, "", self.agent.wait(self.name, job))
        await self.refuses(ValueError, "timeout=-1", self.agent.enqueue(self.name, 1, timeout=-1))

    async def test_canceled_job_logs_nothing(self):
        async def cancel(job):
            await self.agent.cancel(self.name, job.id)
            await lose(job)

        await self.agent.enqueue(self.name, 1)
        await self.handle(cancel)
        self.assertEqual(self.warnings, [])

    async def test_enqueue_commits_with_the_completion(self):
        following = self.name + "-next"
        ids = []

        async def failing(job):
            await done(job.enqueue(following, "lost"))
            raise latchkey.Retry(0)

        async def completing(job):
            ids.append(await done(job.enqueue(following, "kept", key="k")))
            with self.assertRaises(latchkey.Duplicate):
                await done(job.enqueue(self.name, "refused", key="taken"))
            self.assertRaises(TypeError, job.enqueue, following, object())
            self.assertEqual(await self.values(following), [])

        await self.agent.enqueue(self.name, "later", key="taken", delay=HOUR)
        await self.agent.enqueue(self.name, 1)
        _, ended = await self.handle(failing, completing)
        self.assertEqual([(job.id, job.value) async for job in self.agent.items(following)], [(ids[0], "kept")])
        self.assertRaises(latchkey.Lost, ended.enqueue, following, "late")

    async def test_message_is_no_job(self):
        async def refuse(message):
            self.assertRaises(latchkey.Refused, message.enqueue, self.name, 1)
            self.assertRaises(latchkey.Refused, message.set_progress, 1)
            with self.assertRaises(latchkey.Refused):
                await done(message.progress())

        await self.agent.publish(self.name, 1, max_age=HOUR)
        await self.handle(refuse, call=functools.partial(self.agent.consume, self.name, "g"))

    async def test_progress_outlasts_an_attempt(self):
        def counting(end, error):
            async def handler(job):
                self.assertEqual(await done(job.progress()), end - 1000 or None)
                for count in range(end + 1):
                    job.set_progress(count)
                raise error

            return handler

        async def last(job):
            self.assertEqual(await done(job.progress()), 2000)
            self.assertRaisesRegex(ValueError, "4096", job.set_progress, "<" * 700)
            self.assertRaises(TypeError, job.set_progress, object())
            job.set_progress({"ä": 1})
            self.assertEqual(await done(job.progress()), {"ä": 1})

        await self.agent.enqueue(self.name, 1)
        await self.handle(counting(1000, latchkey.Retry(0)), counting(2000, latchkey.Snooze(0)), last)

    async def test_fail(self):
        def fail(job):
            self.assertRaises(TypeError, job.fail, "text")
            job.fail(latchkey.Discard("bad row"))

        job = await self.agent.enqueue(self.name, 1, keep_result=HOUR)
        await self.handle(fail)
        await self.refuses(latchkey.Dead, "bad row", self.agent.wait(self.name, job))


class Many(Case):
    def work_many(self, **options):
        return functools.partial(self.agent.work_many, self.name, **options)

    async def test_size_and_wait(self):
        await self.agent.enqueue_many(self.name, range(7))
        calls = await self.handle(ignore, ignore, call=self.work_many(size=3, wait=HOUR))
        calls += await self.handle(ignore, call=self.work_many(size=3, wait=0.1))
        self.assertEqual([len(jobs) for jobs in calls], [3, 3, 1])
        self.assertEqual(sorted(job.value for jobs in calls for job in jobs), list(range(7)))
        self.assertEqual(await self.values(self.name), [])

    async def test_outcomes(self):
        def handler(jobs):
            by_value = {job.value: job for job in jobs}
            by_value[0].fail(latchkey.Discard("bad row"))
            by_value[1].fail(latchkey.Snooze(HOUR))
            raise latchkey.Retry(HOUR)

        ids = await self.agent.enqueue_many(self.name, range(4), keep_result=HOUR)
        await self.handle(handler, call=self.work_many(size=4, wait=HOUR))
        infos = [await self.agent.get(self.name, id) for id in ids]
        outcomes = [(info.state, info.attempts) for info in infos]
        self.assertEqual(outcomes, [("dead", 1), ("delayed", 0), ("delayed", 1), ("delayed", 1)])
        self.assertEqual(len(self.warnings), 2, self.warnings)

    async def test_concurrency(self):
        calls = []
        may_end = asyncio.Event()

        async def handler(jobs):
            calls.append(jobs)
            await may_end.wait()

        async with self.running(self.agent.work_many, self.name, handler, size=5, wait=0, concurrency=2):
            for count in (1, 2):
                await self.agent.enqueue(self.name, count)
                await until("a call", lambda: len(calls) == count)
            await self.agent.enqueue(self.name, 3)
            await asyncio.sleep(0.3)
            self.assertEqual(len(calls), 2)
            may_end.set()
            await until("the third call", lambda: len(calls) == 3)

    async def test_stop_handles_what_is_collected(self):
        calls = []

        async def handler(jobs):
            calls.append([job.value for job in jobs])

        ids = await self.agent.enqueue_many(self.name, ["canceled", "kept"])
        async with self.running(self.agent.work_many, self.name, handler, size=3, wait=HOUR):
            await until("both have arrived", lambda: len(_held) == 2)
            await self.agent.cancel(self.name, ids[0])
            await until("the loss", lambda: len(_held) == 1)
        self.assertEqual((calls, self.warnings), ([["kept"]], []))

    async def test_collecting_leaves_half_of_the_timeout(self):
        job = await self.agent.enqueue(self.name, 1, timeout=6, keep_result=HOUR)
        await self.handle(ignore, call=self.work_many(size=2, wait=HOUR))
        self.assertEqual((await self.agent.get(self.name, job)).state, "done")

    async def test_job_does_not_time_out_behind_a_busy_call(self):
        ids = []

        async def handler(jobs):
            if jobs[0].value == "slow":
                ids.append(await self.agent.enqueue(self.name, "next", timeout=6, attempts=1, keep_result=HOUR))
                await self.refuses(latchkey.Pending, "", self.agent.wait(self.name, ids[0], timeout=8))

        id = await self.agent.enqueue(self.name, "slow", attempts=1, keep_result=HOUR)
        async with self.running(self.agent.work_many, self.name, handler, size=2, wait=0):
            await soon(self.agent.wait(self.name, id))
            await soon(self.agent.wait(self.name, ids[0]))
        self.assertEqual(self.warnings, [])

    async def test_one_loss_spares_the_others(self):
        async def handler(jobs):
            await self.agent.cancel(self.name, jobs[0].id)
            with self.assertRaises(latchkey.Lost):
                await lose(jobs[0])
            await asyncio.sleep(0.1)
            jobs[1].set_result("ok")

        await self.agent.enqueue_many(self.name, range(2), keep_result=HOUR)
        (jobs,) = await self.handle(handler, call=self.work_many(size=2, wait=HOUR))
        self.assertEqual(await soon(self.agent.wait(self.name, jobs[1].id)), "ok")
        self.assertEqual(self.warnings, [])

    async def test_lost_job_accepts_its_outcome(self):
        async def handler(jobs):
            await self.agent.cancel(self.name, jobs[0].id)
            await until("the loss", jobs[0].lost.is_set)
            for job in jobs:
                job.set_progress(1)
                job.set_result("ok")
                job.repeat(delay=HOUR)

        await self.agent.enqueue_many(self.name, range(2), attempts=1, keep_result=HOUR)
        (jobs,) = await self.handle(handler, call=self.work_many(size=2, wait=HOUR))
        self.assertEqual(await soon(self.agent.wait(self.name, jobs[1].id)), "ok")
        self.assertEqual(await self.values(self.name, state="delayed"), [jobs[1].value])
        self.assertEqual(self.warnings, [])
        self.assertRaises(latchkey.Lost, jobs[1].set_result, "late")

    async def test_lost_of_one_job_gives_the_others_back(self):
        async def wrapped(job):
            try:
                await lose(job)
            except latchkey.Lost as error:
                raise RuntimeError("no insert") from error

        async def enqueue(job):
            while True:  # the agent's refusal can precede the notice of the loss
                await done(job.enqueue(self.name + "-next", 1))

        async def progress(job):
            await until("the loss", job.lost.is_set)
            await done(job.progress())

        for meet_loss in (lose, wrapped, enqueue, progress):
            async def handler(jobs):
                jobs[1].fail(latchkey.Snooze(HOUR))
                await self.agent.cancel(queue, jobs[0].id)
                await meet_loss(jobs[0])

            queue = f"{self.name}-{meet_loss.__name__}"
            await self.agent.enqueue_many(queue, range(3), attempts=1)
            (jobs,) = await self.handle(handler, call=functools.partial(self.agent.work_many, queue, size=3, wait=HOUR))
            infos = [await self.agent.get(queue, job.id) for job in jobs[1:]]
            self.assertEqual([(info.state, info.attempts) for info in infos], [("delayed", 0), ("ready", 0)], queue)
        self.assertEqual([warning for warning in self.warnings if "no insert" not in warning], [])

    async def test_lost_of_a_jobs_batch_gives_the_others_back(self):
        async def handler(jobs):
            async with self.agent.batch(self.name, "b", job=jobs[0]) as batch:
                await self.agent.cancel(self.name, jobs[0].id)
                await lose(batch)

        await self.agent.enqueue_many(self.name, range(2), attempts=1)
        (jobs,) = await self.handle(handler, call=self.work_many(size=2, wait=HOUR))
        self.assertEqual(await self.values(self.name, state="ready"), [jobs[1].value])

    async def test_lost_of_another_hold_fails_the_jobs(self):
        async def handler(jobs):
            await self.agent.cancel(self.name, jobs[0].id)
            await until("the loss", jobs[0].lost.is_set)
            released = await self.enter(self.agent.lock(self.name))
            released.check()

        await self.agent.enqueue_many(self.name, range(2), attempts=1)
        (jobs,) = await self.handle(handler, call=self.work_many(size=2, wait=HOUR))
        self.assertEqual(await self.values(self.name, state="dead"), [jobs[1].value])

    async def test_bad_arguments(self):
        await self.refuses(ValueError, "size=0", self.agent.work_many(self.name, ignore, size=0))
        await self.refuses(ValueError, "4096", self.agent.work_many(self.name, ignore, size=100, concurrency=41))
        await self.refuses(TypeError, "size=1.5", self.agent.work_many(self.name, ignore, size=1.5))
        await self.refuses(TypeError, "handler", self.agent.work_many(self.name, None, size=1))


unittest.main()
