"""A job or message whose handler returns a future ends with that future, with both Agent and AsyncAgent."""

import asyncio
import concurrent.futures
import threading

import latchkey
from case import Body, Case, ask, main, soon, until


def in_thread(function):
    """Returns the future of a call in a new thread."""
    pool = concurrent.futures.ThreadPoolExecutor(1)
    future = pool.submit(function)
    pool.shutdown(wait=False)
    return future


def resolved(value):
    future = concurrent.futures.Future()
    future.set_result(value)
    return future


class Rule:
    """The tests for both clients. A subclass has start, which starts a worker and returns its task."""

    async def begin(self, result, *, is_job=True):
        """Returns a stopping worker whose handler has been called, and returns result."""
        await (self.enqueue(0) if is_job else self.publish(0))
        deliveries = []

        def handler(delivery):
            deliveries.append(delivery)
            return result

        worker, stop = self.start(handler, is_job)
        await until("the handler has run", lambda: deliveries)
        stop.set()
        self.delivery = deliveries[0]
        return worker

    async def assert_failed_with(self, worker, text):
        await soon(worker)
        job = await self.agent.get(self.name, self.delivery.id)
        self.assertIn(text, job.last_error)

    async def test_result_completes_the_job(self):
        future = concurrent.futures.Future()
        worker = await self.begin(future)
        self.assertEqual(ask("jobs", self.name), 1)
        future.set_result(None)
        await soon(worker)
        self.assertEqual(ask("jobs", self.name), 0)

    async def test_exception_fails_the_message(self):
        future = concurrent.futures.Future()
        worker = await self.begin(future, is_job=False)
        future.set_exception(latchkey.Retry(0))
        await soon(worker)
        message = await self.complete_one(self.consume)
        self.assertEqual(message.attempt, 2)

    async def test_discard_buries_the_job(self):
        future = concurrent.futures.Future()
        worker = await self.begin(future)
        future.set_exception(latchkey.Discard("for good"))
        await soon(worker)
        with self.assertRaisesRegex(latchkey.Dead, "for good"):
            await self.agent.wait(self.name, self.delivery.id, timeout=0)

    async def test_stop_iteration_fails_the_attempt(self):
        worker = await self.begin(in_thread(iter([]).__next__))
        await self.assert_failed_with(worker, "StopIteration")

    async def test_cancellation_fails_the_attempt(self):
        for make in concurrent.futures.Future, asyncio.Future:
            self.name += "-next"
            future = make()
            worker = await self.begin(future)
            future.cancel()
            await self.assert_failed_with(worker, "CancelledError")

    async def test_chain_of_futures_ends_with_the_last(self):
        last = concurrent.futures.Future()
        task = asyncio.create_task(asyncio.sleep(0, last))
        worker = await self.begin(resolved(resolved(task)))
        last.set_exception(KeyError("last"))
        await self.assert_failed_with(worker, "last")

    async def test_task_of_another_loop_fails_the_attempt_with_its_exception(self):
        may_fail = concurrent.futures.Future()
        published = concurrent.futures.Future()

        async def publish_own_task():
            published.set_result(asyncio.current_task())
            await asyncio.wrap_future(may_fail)
            raise latchkey.Retry(60, "elsewhere")

        running = asyncio.wrap_future(in_thread(lambda: asyncio.run(publish_own_task())))
        worker = await self.begin(await soon(asyncio.wrap_future(published)))
        may_fail.set_result(None)
        with self.assertRaises(latchkey.Retry):
            await soon(running)
        await self.assert_failed_with(worker, "elsewhere")

    async def test_future_of_a_loop_that_stops_fails_the_attempt(self):
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        future = loop.create_future()
        running = asyncio.wrap_future(in_thread(loop.run_forever))
        await until("the other loop runs", loop.is_running)
        worker = await self.begin(future)
        loop.call_soon_threadsafe(loop.stop)
        await soon(running)
        await self.assert_failed_with(worker, "its event loop has stopped")

    async def test_lost_job_is_not_given_back_before_its_future_ends(self):
        future = concurrent.futures.Future()
        worker = await self.begin(future)
        await self.agent.cancel(self.name, self.delivery.id)
        await until("the job is lost", self.delivery.lost.is_set)
        self.assertRaises(latchkey.Lost, self.delivery.check)
        self.assertEqual(ask("receipts"), 1)
        future.set_result(None)
        await soon(worker)


class Blocking(Rule, Case):
    def start(self, handler, is_job):
        agent = latchkey.Agent()
        stop = threading.Event()

        def work():
            if is_job:
                agent.work(self.name, handler, stop=stop)
            else:
                agent.consume(self.name, "group", handler, stop=stop)

        return asyncio.wrap_future(in_thread(work)), stop

    async def test_coroutine_as_result_fails_the_attempt(self):
        coroutine = asyncio.sleep(0)
        self.addCleanup(coroutine.close)
        worker = await self.begin(resolved(coroutine))
        await self.assert_failed_with(worker, "AsyncAgent")

    async def test_future_of_the_loop_that_the_worker_blocks_fails_the_attempt(self):
        stop = threading.Event()
        both = threading.Barrier(2, action=stop.set)

        async def block_the_loop():
            future = asyncio.Future()

            def handler(job):
                both.wait()
                return future

            latchkey.Agent().work(self.name, handler, concurrency=both.parties, stop=stop)

        ids = [await self.enqueue(value) for value in range(both.parties)]
        await soon(asyncio.wrap_future(in_thread(lambda: asyncio.run(block_the_loop()))))
        for id in ids:
            job = await self.agent.get(self.name, id)
            self.assertIn("blocked by this worker", job.last_error)


class Async(Rule, Case):
    def start(self, handler, is_job):
        stop = asyncio.Event()
        run = self.work if is_job else self.consume
        return asyncio.create_task(run(handler, stop=stop)), stop

    async def test_coroutine_as_result_is_awaited(self):
        async def fail():
            raise KeyError("awaited")

        worker = await self.begin(resolved(fail()))
        await self.assert_failed_with(worker, "awaited")

    async def test_loss_cancels_a_task_and_waits_for_its_end(self):
        body = Body()
        task = asyncio.create_task(body.run(None))
        worker = await self.begin(task)
        await self.agent.cancel(self.name, self.delivery.id)
        await soon(body.canceled.wait())
        self.assertEqual(ask("receipts"), 1)
        body.may_end.set()
        await soon(worker)
        self.assertTrue(task.cancelled())

    async def test_coroutine_as_result_does_not_start_after_a_loss(self):
        started = []

        async def start():
            started.append(True)

        future = concurrent.futures.Future()
        worker = await self.begin(future)
        await self.agent.cancel(self.name, self.delivery.id)
        await soon(self.delivery.lost.wait())
        future.set_result(start())
        await soon(worker)
        self.assertEqual(started, [])


if __name__ == "__main__":
    main()
