"""Running async handlers.

The worker is that of Agent. Its threads take jobs and send verdicts; their handler starts a task, and blocks until the
task and the functions of to_thread have ended.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import datetime
import inspect
import threading
from typing import Any, Awaitable, Callable

from ._async_call import Call, call_soon, forwarding, wait_for_holder
from ._async_cancel import ShutdownDetector, cancel, current_task
from ._async_hold import AsyncHolding
from ._async_to_thread import ThreadCalls, wait_despite_cancellations
from ._hold import Delivery, Item
from ._http import log
from ._stop import Cancellation, Stop
from ._threads import Threads
from ._work import GiveBack, Handler

NOT_ASYNC = "the handler returned nothing to await, so it has blocked the event loop; define it with async def, or use Agent"

_not_async_warning = threading.Lock()  # taken by the only warning, and never released


class AsyncDelivery(Item, AsyncHolding):
    """A job or a group's message, which is held while its async handler runs."""

    def __init__(self, delivery: Delivery, thread_calls: ThreadCalls, on_lost: Callable[[], object]) -> None:
        self.id = delivery.id
        self.uid = delivery.uid
        self.key = delivery.key
        self.tenant = delivery.tenant
        self.headers = delivery.headers
        self.data = delivery.data
        self._time = delivery._time
        self.attempt: int = delivery.attempt
        """Counts from 1."""
        self.last_error: str | None = delivery.last_error
        self._delivery = delivery
        AsyncHolding.__init__(self, delivery, thread_calls, on_lost)

    def set_result(self, value: object) -> None:
        """Sets the job's result like Delivery.set_result. It needs no await."""
        self._delivery.set_result(value)

    def repeat(self, *, delay: float | None = None, at: datetime.datetime | None = None, key: str | None = None) -> None:
        """Adds a copy of the job with its completion, like Delivery.repeat. It needs no await."""
        self._delivery.repeat(delay=delay, at=at, key=key)


AsyncHandler = Callable[[AsyncDelivery], "Awaitable[object] | concurrent.futures.Future[Any]"]


class AsyncWorker:
    """One call of work or consume. _handle runs in the worker's threads, and everything else in the loop."""

    def __init__(self, handler: AsyncHandler, stop: asyncio.Event | None) -> None:
        if not callable(handler) or inspect.isasyncgenfunction(handler) or inspect.isgeneratorfunction(handler):
            raise TypeError(f"{handler!r}: a handler must be an async function, and cannot be a generator")
        self._handler = handler
        self._caller_stop = stop
        self._stop = Cancellation(stop)
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        self._tasks: dict[Delivery, asyncio.Task[object]] = {}
        self._is_canceled = False
        self._shutdown = ShutdownDetector()

    async def run(self, threads: Threads, work: Callable[[Handler, Stop], None]) -> None:
        call = Call(threads, lambda: work(self._handle, self._stop), self._stop)
        try:
            with self._shutdown, forwarding(self._caller_stop, self._stop):
                await call.ended.wait()
        except asyncio.CancelledError:
            call.stop()
            await self._cancel_handlers()
            await call.stop_and_wait()
            raise
        await call.result()

    async def _cancel_handlers(self) -> None:
        """Returns when they have ended. Like a TaskGroup, it keeps waiting after another cancellation."""
        self._is_canceled = True
        if not self._shutdown.has_fired():  # a second cancellation would cut off their finally clauses
            for task in self._tasks.values():
                cancel(task)
        while self._tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait(list(self._tasks.values()))

    def _handle(self, delivery: Delivery) -> object:
        outcome: concurrent.futures.Future[object] = concurrent.futures.Future()
        thread_calls = ThreadCalls()
        try:
            self._loop.call_soon_threadsafe(self._start, delivery, thread_calls, outcome, context=self._context)
        except RuntimeError:  # the loop is closed
            self._stop.set()
            raise GiveBack from None
        ended = threading.Event()
        outcome.add_done_callback(lambda _: ended.set())
        wait_for_holder(ended.wait, self._loop, delivery._what)
        thread_calls.wait()
        return outcome.result()

    def _start(self, delivery: Delivery, thread_calls: ThreadCalls, outcome: concurrent.futures.Future[object]) -> None:
        task = asyncio.create_task(self._call_handler(delivery, thread_calls), name="latchkey " + delivery._what)
        self._tasks[delivery] = task
        task.add_done_callback(lambda _: thread_calls.close())
        task.add_done_callback(lambda _: self._report(delivery, outcome))

    async def _call_handler(self, delivery: Delivery, thread_calls: ThreadCalls) -> object:
        is_stopped = self._stop.is_set() or self._shutdown.has_fired()
        if is_stopped or not delivery._is_held():  # the loop may have been blocked since the job was taken
            raise GiveBack
        task = current_task()
        result: object = self._handler(AsyncDelivery(delivery, thread_calls, lambda: cancel(task)))
        if not inspect.isawaitable(result) and not isinstance(result, concurrent.futures.Future):
            _warn_not_async(delivery)
        return await self._await_work(delivery, result)

    async def _await_work(self, delivery: Delivery, result: object) -> object:
        """Follows the rule of _futures.py in the loop. It returns a future of another loop, for which the worker's thread waits."""
        owes_cancellation = False  # _await_thread has ignored one
        while True:
            if isinstance(result, concurrent.futures.Future):
                result = await _await_thread(result)
                owes_cancellation = self._is_canceled or delivery.lost.is_set()
            elif not inspect.isawaitable(result) or self._is_of_another_loop(result):
                return result
            elif owes_cancellation:
                future = asyncio.ensure_future(result)
                future.cancel()
                result = await future
            else:
                result = await result  # "return send(job)" has not done the work yet

    def _is_of_another_loop(self, awaitable: Awaitable[object]) -> bool:
        return isinstance(awaitable, asyncio.Future) and awaitable.get_loop() is not self._loop

    def _report(self, delivery: Delivery, outcome: concurrent.futures.Future[object]) -> None:
        task = self._tasks.pop(delivery)
        try:
            outcome.set_result(task.result())
        except asyncio.CancelledError as cancellation:
            outcome.set_exception(self._explain(delivery, cancellation))
        except BaseException as error:
            outcome.set_exception(error)

    def _explain(self, delivery: Delivery, cancellation: asyncio.CancelledError) -> Exception:
        """Returns the exception that stands for a canceled handler."""
        if self._is_canceled:
            return GiveBack()
        if delivery.lost.is_set():
            return delivery._loss()
        failure = RuntimeError("the handler raised CancelledError, but its worker was not canceled")
        failure.__cause__ = cancellation
        return failure


def _warn_not_async(delivery: Delivery) -> None:
    is_first = _not_async_warning.acquire(blocking=False)
    if is_first:
        log.warning("latchkey: %s: %s", delivery._what, NOT_ASYNC)


async def _await_thread(future: concurrent.futures.Future[object]) -> object:
    """Keeps waiting after a cancellation, because Future.cancel can succeed while the work runs on."""
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[None] = loop.create_future()  # that of wrap_future never ends after a StopIteration
    future.add_done_callback(lambda _: call_soon(loop, lambda: ended.set_result(None)))
    await wait_despite_cancellations(ended)
    if future.cancelled():
        raise asyncio.CancelledError
    return future.result()
