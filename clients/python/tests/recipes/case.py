"""What the tests of the recipes share. interop/agent/recipes_python_test.go runs each of the other files with its own agent.

The tests are written for AsyncAgent. Without ASYNCIO=1, they run Agent through Threaded.
"""

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import logging
import os
import sys
import time
import unittest

import latchkey

PATIENCE = 90  # seconds for what takes milliseconds on a quiet machine
HOUR = 3600

is_async = "ASYNCIO" in os.environ


def ask(*command):
    """Has the Go test run a command, and waits for it."""
    print(*command, flush=True)
    sys.stdin.readline()


async def done(result):
    """Awaits a hold's call, which with Agent has already blocked."""
    return await result if inspect.isawaitable(result) else result


async def soon(awaitable):
    future = asyncio.ensure_future(awaitable)
    await asyncio.wait([future], timeout=PATIENCE)
    assert future.done(), f"not in time: {future}"
    return future.result()


async def until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while not await done(condition()):
        assert time.monotonic() < deadline, f"not in time: {what}"
        await asyncio.sleep(0.02)


async def listed(iterator):
    return [item async for item in iterator]


@contextlib.contextmanager
def own_thread():
    """Yields a function that calls a function in a new thread, which stays the same."""
    executor = concurrent.futures.ThreadPoolExecutor(1)
    try:
        yield functools.partial(asyncio.get_running_loop().run_in_executor, executor)
    finally:
        executor.shutdown(wait=False)


class Threaded:
    """Gives an Agent the interface of AsyncAgent. A handler's thread waits while the handler runs in the loop."""

    def __init__(self, agent):
        self.batch_of = agent.batch_of
        self._agent = agent

    def __getattr__(self, name):
        call = getattr(self._agent, name)
        if name in ("lock", "read_lock", "write_lock", "semaphore", "lead", "barrier", "batch"):
            return functools.partial(self._block, call)
        if name in ("watch", "items"):
            return lambda *args, **options: self._iterate(call(*args, **options))
        return functools.partial(self._call, call)

    async def _call(self, call, *args, **options):
        loop = asyncio.get_running_loop()

        def plain(handler):
            return lambda job: asyncio.run_coroutine_threadsafe(handler(job), loop).result()

        args = [plain(arg) if inspect.iscoroutinefunction(arg) else arg for arg in args]
        with own_thread() as run:
            return await run(lambda: call(*args, **options))

    @contextlib.asynccontextmanager
    async def _block(self, call, *args, **options):
        with own_thread() as run:
            held = await run(lambda: call(*args, **options).__enter__())
            try:
                yield held
            finally:
                await run(held.__exit__, *sys.exc_info())

    async def _iterate(self, generator):
        with own_thread() as run:
            while (item := await run(next, generator, None)) is not None:
                yield item


class Case(unittest.IsolatedAsyncioTestCase):
    """Each test has a name of its own for its queues and locks, and the client's warnings."""

    def setUp(self):
        self.name = self.id().rpartition(".")[2]
        self.agent = latchkey.AsyncAgent(timeout=PATIENCE) if is_async else Threaded(latchkey.Agent(timeout=PATIENCE))
        self.warnings = []
        logging.getLogger("latchkey").addFilter(self._note)
        self.addCleanup(logging.getLogger("latchkey").removeFilter, self._note)

    def _note(self, record):
        self.warnings.append(record.getMessage())

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)

    async def refuses(self, kind, pattern, awaitable):
        with self.assertRaisesRegex(kind, pattern) as caught:
            await soon(awaitable)
        return caught.exception

    async def enter(self, block):
        async with block as held:
            return held

    async def handle(self, *handlers, call=None):
        """Gives one delivery to each handler, and returns the deliveries. A handler's failed assertion fails the test."""
        jobs = []
        failures = []
        stop = asyncio.Event()

        async def handler(job):
            jobs.append(job)
            turn = len(jobs)
            try:
                await done(handlers[turn - 1](job))
            except AssertionError as failure:
                failures.append(failure)
            finally:
                if turn == len(handlers):
                    stop.set()

        call = call or functools.partial(self.agent.work, self.name)
        try:
            await soon(call(handler, stop=stop))
        finally:
            stop.set()
        if failures:
            raise failures[0]
        return jobs

    @contextlib.asynccontextmanager
    async def running(self, call, *args, **options):
        """Runs a call that has a stop during the block."""
        stop = asyncio.Event()
        task = asyncio.ensure_future(call(*args, stop=stop, **options))
        try:
            yield task
        finally:
            stop.set()
            await soon(task)

    async def values(self, queue, **filters):
        return [job.value async for job in self.agent.items(queue, **filters)]


def ignore(_):
    pass


def raising(error):
    def handler(_):
        raise error

    return handler
