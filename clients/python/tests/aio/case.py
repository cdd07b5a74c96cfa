"""What the tests of AsyncAgent share. interop/agent/asyncio_test.go runs each of the other files with its own agent."""

import asyncio
import concurrent.futures
import contextlib
import gc
import os
import sys
import threading
import time
import unittest

import latchkey

PATIENCE = 60  # seconds for what takes milliseconds on a quiet machine
POLL = 0.02  # seconds

needs_uncancel = unittest.skipIf(sys.version_info < (3, 11), "tasks count their cancellations since Python 3.11")


def ask(*command):
    """Has the Go test run a command of observedAgent, and returns the resulting number."""
    print(*command, flush=True)
    return int(sys.stdin.readline())


def count_sockets():
    count = 0
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            count += os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:")
    return count


async def until(what, condition, poll=POLL):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"not in time: {what}"
        await asyncio.sleep(poll)


async def until_open(requests):
    await until(f"the agent has {requests} open requests", lambda: ask("open") == requests)


async def until_clean():
    """The agent ends an abandoned hold by itself, so a free lock proves nothing. The receipt must come back."""
    await until_open(0)
    await until("every receipt has come back", lambda: ask("receipts") == 0)
    await until_open(0)


async def soon(awaitable):
    """Is wait_for without its cancellation, which a faulty call might ignore."""
    future = asyncio.ensure_future(awaitable)
    await asyncio.wait([future], timeout=PATIENCE)
    assert future.done(), f"not in time: {future}"
    return future.result()


async def forever(_=None):
    await asyncio.Event().wait()


async def hold(acquisition, body=forever):
    async with acquisition as held:
        await body(held)


class Body:
    """A body or handler that runs until it is canceled, and whose finally clause lasts until may_end is set."""

    def __init__(self):
        self.held = None
        self.began = asyncio.Event()
        self.canceled = asyncio.Event()
        self.may_end = asyncio.Event()

    async def run(self, held):
        self.held = held
        self.began.set()
        try:
            await forever()
        finally:
            self.canceled.set()
            await self.may_end.wait()


class RefusingExecutor(concurrent.futures.ThreadPoolExecutor):
    def __init__(self, errors):
        super().__init__()
        self.errors = errors

    def submit(self, function, *args):
        self.errors.append(f"the loop's executor was given {function}")
        raise AssertionError(self.errors[-1])


class Case(unittest.IsolatedAsyncioTestCase):
    """Fails a test that uses the loop's executor, leaves a request, hold or task, or has an error that nothing receives.

    The loop is in debug mode, and so refuses calls from other threads.
    """

    async def asyncSetUp(self):
        self.name = self.id()
        self.agent = latchkey.AsyncAgent(timeout=PATIENCE)
        self.errors = []
        threading.excepthook = self.errors.append
        loop = asyncio.get_running_loop()
        loop.slow_callback_duration = PATIENCE
        loop.set_exception_handler(lambda _, context: self.errors.append(context))
        loop.set_default_executor(RefusingExecutor(self.errors))

    async def asyncTearDown(self):
        ask("resume")
        await until_clean()
        await until("the other tasks have ended", lambda: len(asyncio.all_tasks()) == 1)
        gc.collect()  # reports the exceptions that were never retrieved
        self.assertEqual(self.errors, [])

    def work(self, handler, **options):
        return self.agent.work(self.name, handler, **options)

    def consume(self, handler, **options):
        return self.agent.consume(self.name, "group", handler, max_age=3600, **options)

    def subscribe(self):
        return self.agent.subscribe(self.name, max_age=3600)

    def enqueue(self, value):
        return self.agent.enqueue(self.name, value)

    def publish(self, value):
        return self.agent.publish(self.name, value, key="key", max_age=3600)

    async def complete_one(self, run):
        """Returns the next delivery of self.work or self.consume."""
        deliveries = []
        stop = asyncio.Event()

        async def handler(delivery):
            deliveries.append(delivery)
            stop.set()

        await soon(run(handler, stop=stop))
        return deliveries[0]

    async def assert_canceled(self, task):
        with self.assertRaises(asyncio.CancelledError):
            await soon(task)

    async def cancel(self, task):
        task.cancel()
        await self.assert_canceled(task)


def main():
    unittest.main(failfast=True, verbosity=2)  # what a failed test has left would fail the next ones
