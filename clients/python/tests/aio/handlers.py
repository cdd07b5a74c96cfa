"""How work runs its handlers, and which mistakes AsyncAgent reports."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import sys
import threading
import time
import unittest
from unittest import mock

import latchkey
from case import PATIENCE, POLL, Body, Case, ask, forever, hold, main, soon, until, until_open


class Handlers(Case):
    async def test_each_has_a_copy_of_the_callers_context(self):
        variable = contextvars.ContextVar("variable")
        variable.set("caller")
        seen = []

        async def handler(job):
            seen.append(variable.get(None))
            variable.set("handler")

        await self.enqueue(0)
        await self.enqueue(1)
        worker = asyncio.create_task(self.work(handler))
        await until("both jobs have run", lambda: len(seen) == 2)
        await self.cancel(worker)
        self.assertEqual(seen, ["caller", "caller"])

    async def test_stop_lets_them_finish_and_starts_no_more(self):
        running = []
        stop = asyncio.Event()
        may_end = asyncio.Event()

        async def handler(job):
            running.append(job)
            await may_end.wait()

        for value in range(4):
            await self.enqueue(value)
        worker = asyncio.create_task(self.work(handler, concurrency=3, stop=stop))
        await until("three jobs run", lambda: len(running) == 3)
        stop.set()
        await asyncio.wait([worker], timeout=0.3)
        self.assertFalse(worker.done())
        may_end.set()
        await soon(worker)
        self.assertEqual(ask("jobs", self.name), 1)

    async def run_once(self, function):
        """Runs one attempt of a new job, with a plain function as its handler."""
        stop = asyncio.Event()

        def handler(job):
            stop.set()
            return function()

        await self.enqueue(0)
        await soon(self.work(handler, stop=stop))

    async def assert_failed_with(self, text):
        job = await self.complete_one(self.work)
        self.assertEqual(job.attempt, 2)
        self.assertIn(text, job.last_error)

    async def test_own_cancellation_fails_the_attempt(self):
        async def await_canceled_future():
            future = asyncio.Future()
            future.cancel()
            await future

        await self.run_once(await_canceled_future)
        await self.assert_failed_with("CancelledError")

    async def assert_awaited(self, future):
        def fail_later():
            asyncio.get_running_loop().call_later(0.1, future.set_exception, latchkey.Retry(0, "later"))
            return future

        await self.run_once(fail_later)
        await self.assert_failed_with("later")

    async def test_returned_awaitable_is_awaited(self):
        await self.assert_awaited(asyncio.Future())

    async def test_returned_concurrent_future_is_awaited(self):
        await self.assert_awaited(concurrent.futures.Future())


class Mistakes(Case):
    async def test_lock_without_async_with(self):
        with self.assertRaisesRegex(TypeError, '"async with"'), self.agent.lock(self.name):
            pass
        with self.assertRaisesRegex(TypeError, '"async with"'):
            await self.agent.lock(self.name)

    async def test_block_that_outlives_its_task(self):
        with self.assertLogs("latchkey") as logs:
            await asyncio.gather(hold(self.agent.lock(self.name), lambda _: asyncio.sleep(0)))
            async with contextlib.AsyncExitStack() as stack:
                await asyncio.gather(stack.enter_async_context(self.agent.lock(self.name)))
        [warning] = logs.output
        self.assertIn("a loss cancels nothing", warning)

    async def test_plain_function_completes_its_jobs_with_one_warning(self):
        await self.enqueue(0)
        await self.enqueue(1)
        with self.assertLogs("latchkey") as logs:
            worker = asyncio.create_task(self.work(lambda job: None))
            await until("the queue is empty", lambda: ask("jobs", self.name) == 0, poll=0.05)
            await self.cancel(worker)
        self.assertEqual(len(logs.output), 1, logs.output)

    async def test_generator_as_handler(self):
        def generator(job):
            yield

        async def async_generator(job):
            yield

        for handler in generator, async_generator:
            with self.assertRaises(TypeError):
                await soon(self.work(handler))

    async def test_threading_event_as_stop(self):
        with self.assertRaises(TypeError):
            await soon(self.work(forever, stop=threading.Event()))

    async def test_second_entry(self):
        acquisition = self.agent.lock(self.name)
        async with acquisition as held:
            with self.assertRaises(latchkey.Refused):
                await soon(hold(acquisition))
            held.check()

    async def test_only_a_wait_for_the_tasks_own_lock_is_reported(self):
        async def wait():
            with self.assertRaises(latchkey.Held):
                await hold(self.agent.lock(self.name, wait=0.1))

        async with self.agent.lock(self.name):
            with self.assertLogs("latchkey") as logs:
                other = asyncio.create_task(wait())
                await wait()
                await other
        self.assertEqual("".join(logs.output).count("not reentrant"), 1, logs.output)


class Tasks(Case):
    @unittest.skipIf(sys.version_info < (3, 12), "eager tasks exist since Python 3.12")
    async def test_eager_task_runs_the_handler(self):
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        await self.enqueue(0)
        job = await self.complete_one(self.work)
        self.assertEqual(job.attempt, 1, job.last_error)

    async def test_canceling_every_task_cancels_a_handler_once(self):
        body = Body()
        await self.enqueue(0)
        worker = asyncio.create_task(self.work(body.run))
        await soon(body.began.wait())
        for task in asyncio.all_tasks() - {asyncio.current_task(), worker}:
            task.cancel()
        await self.assert_outlasts_cancellation(worker)
        body.may_end.set()
        await self.assert_canceled(worker)

    async def test_worker_outlives_the_cancellation_of_every_other_task(self):
        values = asyncio.Queue()
        worker = asyncio.create_task(self.work(lambda job: values.put(job.value)))
        await until("the worker waits", lambda: ask("open") == 1)
        for task in asyncio.all_tasks() - {asyncio.current_task(), worker}:
            task.cancel()
        await self.enqueue(7)
        self.assertEqual(await soon(values.get()), 7)
        await self.cancel(worker)

    async def test_canceled_worker_waits_for_a_running_future(self):
        future = concurrent.futures.Future()
        began = asyncio.Event()

        async def handler(job):
            began.set()
            return future

        await self.enqueue(0)
        worker = asyncio.create_task(self.work(handler))
        await soon(began.wait())
        await self.assert_outlasts_cancellation(worker)
        future.set_result(None)
        await self.assert_canceled(worker)

    async def assert_outlasts_cancellation(self, worker):
        worker.cancel()
        await asyncio.wait([worker], timeout=1)
        self.assertFalse(worker.done())


class Threads(Case):
    async def test_worker_that_cannot_start_all_threads_leaves_none(self):
        start = threading.Thread.start
        started = []

        def start_one_worker(thread):
            if thread.name == "latchkey worker":
                if started:
                    raise RuntimeError("can't start new thread")
                started.append(thread)
            start(thread)

        with mock.patch("threading.Thread.start", start_one_worker), self.assertRaises(RuntimeError):
            latchkey.Agent().work(self.name, print, concurrency=3)
        self.assertFalse(started[0].is_alive())

    async def test_blocked_loop_gives_back_the_jobs_that_it_has_not_started(self):
        body = Body()
        body.may_end.set()
        with mock.patch("latchkey._handout.START_TIME", 0):
            worker = asyncio.create_task(self.work(body.run))
            await until_open(1)
            latchkey.Agent().enqueue(self.name, 0)
            deadline = time.monotonic() + PATIENCE
            while ask("open") or ask("receipts"):
                self.assertLess(time.monotonic(), deadline, "the job and the order stay with the blocked loop")
                time.sleep(POLL)
        await soon(body.began.wait())
        self.assertEqual(body.held.attempt, 1, body.held.last_error)
        await self.cancel(worker)


if __name__ == "__main__":
    main()
