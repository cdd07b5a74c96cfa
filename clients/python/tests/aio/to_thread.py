"""A hold lasts until the functions of its to_thread have ended."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import threading

import latchkey
from case import PATIENCE, Case, ask, forever, hold, main, soon, until, until_clean
from losses import lose_without_yielding

QUIET = 0.2  # seconds in which a release that does not wait would arrive


class Function:
    """Blocks until may_end is set. Then it records whether the hold has lasted."""

    def __init__(self):
        self.held = None
        self.began = threading.Event()
        self.may_end = threading.Event()
        self.was_held = False
        self.error = None

    def __call__(self, held):
        self.held = held
        self.began.set()
        self.may_end.wait(PATIENCE)
        held.check()
        self.was_held = True
        if self.error:
            raise self.error

    async def run(self, held):
        await held.to_thread(self, held)

    async def until_running(self):
        await until("the function runs", self.began.is_set)


class Base(Case):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.executor = concurrent.futures.ThreadPoolExecutor(1)
        asyncio.get_running_loop().set_default_executor(self.executor)
        self.function = Function()

    async def asyncTearDown(self):
        self.function.may_end.set()
        await super().asyncTearDown()

    async def assert_hold_waits(self):
        await asyncio.sleep(QUIET)
        self.assertEqual(ask("receipts"), 1)
        self.function.may_end.set()
        await until_clean()
        self.assertTrue(self.function.was_held)

    def must_not_run(self):
        self.errors.append("the function has started")


class OfAnyHold:
    """start runs a body under a hold, in a new task."""

    async def test_cancellations_wait_for_the_thread(self):
        task = await self.start(self.function.run)
        await self.function.until_running()
        for _ in range(3):
            task.cancel()
            await asyncio.wait([task], timeout=QUIET)
        self.assertFalse(task.done())
        await self.assert_hold_waits()
        await self.assert_canceled(task)

    async def test_end_of_the_body_waits_for_another_tasks_thread(self):
        others = []

        async def body(held):
            others.append(asyncio.create_task(self.function.run(held)))
            await self.function.until_running()

        task = await self.start(body)
        await self.function.until_running()
        await self.assert_hold_waits()
        await soon(asyncio.gather(task, *others))

    async def test_canceled_gather_leaves_the_hold_to_the_thread(self):
        task = await self.start(lambda held: asyncio.gather(forever(), self.function.run(held)))
        await self.function.until_running()
        await self.cancel(task)
        await self.assert_hold_waits()

    async def test_call_that_waits_for_a_thread_keeps_the_hold(self):
        free = threading.Event()
        self.executor.submit(free.wait, PATIENCE)
        others = asyncio.Queue()

        async def body(held):
            other = asyncio.create_task(self.function.run(held))
            await asyncio.sleep(0)
            others.put_nowait(other)

        task = await self.start(body)
        other = await soon(others.get())
        await asyncio.sleep(QUIET)
        free.set()
        await self.assert_hold_waits()
        await soon(asyncio.gather(task, other))

    async def test_starts_nothing_after_the_body(self):
        ended = asyncio.get_running_loop().create_future()

        async def body(held):
            other = asyncio.create_task(self.function.run(held))
            await self.function.until_running()
            ended.set_result(other)

        task = await self.start(body)
        other = await soon(ended)
        with self.assertRaisesRegex(latchkey.Lost, "being released"):
            await soon(self.function.held.to_thread(self.must_not_run))
        self.function.may_end.set()
        await soon(asyncio.gather(task, other))
        with self.assertRaisesRegex(latchkey.Lost, "no longer held"):
            await self.function.held.to_thread(self.must_not_run)

    async def test_receipt_waits_after_a_loss(self):
        task = await self.start(lambda held: asyncio.gather(forever(), self.function.run(held)))
        await self.function.until_running()
        ask("disconnect")
        await soon(self.function.held.lost.wait())
        await asyncio.sleep(QUIET)
        self.assertEqual(ask("receipts"), 1)
        self.function.may_end.set()
        with contextlib.suppress(latchkey.Lost):
            await soon(task)


class OfALock(OfAnyHold, Base):
    async def start(self, body):
        return asyncio.create_task(hold(self.agent.lock(self.name), body))


class OfAJob(OfAnyHold, Base):
    def add(self):
        return self.enqueue(0)

    def serve(self, handler, stop):
        return self.work(handler, stop=stop)

    async def start(self, body):
        stop = asyncio.Event()

        async def handler(delivery):
            stop.set()
            await body(delivery)

        await self.add()
        return asyncio.create_task(self.serve(handler, stop))


class OfAMessage(OfAJob):
    def add(self):
        return self.publish(0)

    def serve(self, handler, stop):
        return self.consume(handler, stop=stop)


class Calls(Base):
    async def test_passes_arguments_context_and_result(self):
        variable = contextvars.ContextVar("variable")

        def function(*args, **kwargs):
            return args, kwargs, variable.get(), threading.current_thread() is threading.main_thread()

        async with self.agent.lock(self.name) as held:
            variable.set("caller")
            result = await held.to_thread(function, 1, func=2, self=3)
        self.assertEqual(result, ((1,), {"func": 2, "self": 3}, "caller", False))

    async def test_raises_the_functions_exception(self):
        async with self.agent.lock(self.name) as held:
            with self.assertRaises(KeyError):
                await held.to_thread({}.pop, "key")
            with self.assertRaisesRegex(RuntimeError, "StopIteration"):
                await soon(held.to_thread(next, iter([])))

    async def test_logs_the_exception_that_a_cancellation_replaces(self):
        self.function.error = KeyError("the reason")
        task = asyncio.create_task(hold(self.agent.lock(self.name), self.function.run))
        await self.function.until_running()
        with self.assertLogs("latchkey") as logs:
            task.cancel()
            self.function.may_end.set()
            await self.assert_canceled(task)
        self.assertIs(logs.records[0].exc_info[1], self.function.error)

    async def test_timeout_waits_for_the_thread(self):
        async with self.agent.lock(self.name) as held:
            running = asyncio.create_task(self.function.run(held))
            await self.function.until_running()
            asyncio.get_running_loop().call_later(QUIET, self.function.may_end.set)
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(running, 0)
            self.assertTrue(self.function.was_held)

    async def test_release_waits_for_the_thread(self):
        async with self.agent.lock(self.name) as held:
            running = asyncio.create_task(self.function.run(held))
            await self.function.until_running()
            releasing = asyncio.create_task(held.release())
            await self.assert_hold_waits()
            await soon(asyncio.gather(running, releasing))

    async def test_cancellation_withdraws_a_call_that_waits_for_a_thread(self):
        busy = self.executor.submit(self.function.may_end.wait, PATIENCE)
        async with self.agent.lock(self.name) as held:
            waiting = asyncio.create_task(held.to_thread(self.must_not_run))
            await asyncio.sleep(0)
            await self.cancel(waiting)
            self.assertFalse(busy.done())
            self.function.may_end.set()
            await held.to_thread(int)  # runs behind the withdrawn call

    async def test_loss_stops_a_call_that_waits_for_a_thread(self):
        self.executor.submit(self.function.may_end.wait, PATIENCE)
        with self.assertRaises(latchkey.Lost):
            async with self.agent.lock(self.name) as held:
                waiting = asyncio.create_task(held.to_thread(self.must_not_run))
                await asyncio.sleep(0)
                lose_without_yielding(self.name, held)
                self.function.may_end.set()
        with self.assertRaises(latchkey.Lost):
            await soon(waiting)

    async def test_executor_that_shuts_down_keeps_nothing_held(self):
        self.executor.submit(self.function.may_end.wait, PATIENCE)
        async with self.agent.lock(self.name) as held:
            dropped = asyncio.create_task(held.to_thread(self.must_not_run))
            await asyncio.sleep(0)
            self.executor.shutdown(wait=False, cancel_futures=True)
            await self.assert_canceled(dropped)
            with self.assertRaisesRegex(RuntimeError, "shutdown"):
                await held.to_thread(self.must_not_run)
            await soon(held.release())


class AtTheEndOfRun(Base):
    async def assert_run_waits(self, start):
        async def program():
            task = asyncio.create_task(start(lambda held: asyncio.gather(forever(), self.function.run(held))))
            await self.function.until_running()
            return task

        running = asyncio.wrap_future(self.executor.submit(asyncio.run, program()))
        await self.function.until_running()
        await self.assert_hold_waits()
        task = await soon(running)
        self.assertTrue(task.cancelled())

    async def test_lock(self):
        await self.assert_run_waits(lambda body: hold(self.agent.lock(self.name), body))

    async def test_job(self):
        await self.enqueue(0)
        await self.assert_run_waits(self.work)
        job = await self.complete_one(self.work)
        self.assertEqual(job.attempt, 1, job.last_error)


if __name__ == "__main__":
    main()
