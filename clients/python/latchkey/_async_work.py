"""Running the handler of AsyncAgent.work in tasks."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import inspect
import threading
from typing import Any, Awaitable, Callable

from ._async_cancel import ShutdownDetector, cancel, current_task
from ._async_hold import AsyncHolding
from ._async_inbox import call_soon, forwarding
from ._async_to_thread import wait_despite_cancellations
from ._futures import LOOP_NOT_RUNNING, LOOP_POLL
from ._hold import BaseDelivery
from ._inbox import Stopped, log
from ._link import CLEANUP_WAIT
from ._verdict import RELEASE
from ._window import Notice
from ._worker import GiveBack, Handout, Worker

NOT_ASYNC = "the handler returned nothing to await, so it has blocked the event loop; define it with async def, or use Agent"

_not_async_warning = threading.Lock()  # taken by the only warning, and never released


class AsyncDelivery(BaseDelivery, AsyncHolding):
    """A job or a group's message, which is held while its async handler runs."""

    def __init__(self, handout: Handout, item: Notice) -> None:
        BaseDelivery.__init__(self, handout, item)
        AsyncHolding.__init__(self, handout)


AsyncHandler = Callable[[AsyncDelivery], "Awaitable[object] | concurrent.futures.Future[Any]"]


class AsyncWorker:
    """One call of work or consume."""

    def __init__(self, worker: Worker, handler: AsyncHandler) -> None:
        if not callable(handler) or inspect.isasyncgenfunction(handler) or inspect.isgeneratorfunction(handler):
            raise TypeError(f"{handler!r}: a handler must be an async function, and cannot be a generator")
        self._worker = worker
        self._handler = handler
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[asyncio.Task[None], Handout] = {}
        self._errors: list[BaseException] = []
        self._is_canceled = False
        self._shutdown = ShutdownDetector()

    async def run(self, stop: asyncio.Event | None) -> None:
        try:
            with self._shutdown, forwarding(stop, self._stop):
                await self._serve()
                while self._tasks:
                    await asyncio.wait(list(self._tasks))
                await self._worker.close()
        except asyncio.CancelledError:
            self._worker.withdraw()
            await self._cancel_handlers()
            await self._worker.close(CLEANUP_WAIT)
            raise
        if self._errors:
            raise self._errors[0]

    def _stop(self) -> None:
        self._worker.withdraw()
        self._worker.inbox.put(False)

    async def _serve(self) -> None:
        try:
            while True:
                handout, item = await self._worker.next()
                task = self._loop.create_task(self._handle(handout, item), name="latchkey " + handout.what)
                self._tasks[task] = handout
                task.add_done_callback(self._forget)
        except Stopped:
            pass
        except Exception as error:
            self._errors.append(error)
        finally:
            self._worker.withdraw()

    async def _cancel_handlers(self) -> None:
        """Returns when they have ended. Like a TaskGroup, it keeps waiting after another cancellation."""
        self._is_canceled = True
        if not self._shutdown.has_fired():  # a second cancellation would cut off their finally clauses
            for task in self._tasks:
                cancel(task)
        while self._tasks:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait(list(self._tasks))

    def _forget(self, task: asyncio.Task[None]) -> None:
        handout = self._tasks.pop(task)
        error = None if task.cancelled() else task.exception()
        if error:  # the program is ending
            self._errors.append(error)
            self._stop()
        if not handout.is_running and not handout.verdict:  # the task was interrupted before its handler
            handout.finish(RELEASE)

    async def _handle(self, handout: Handout, item: Notice) -> None:
        delivery = AsyncDelivery(handout, item)
        delivery._cancel_at_loss(current_task())
        if self._shutdown.has_fired():
            self._worker.withdraw()
        if not self._worker.start(handout):
            return
        error: BaseException | None = None
        try:
            result: object = self._handler(delivery)
            if not inspect.isawaitable(result) and not isinstance(result, concurrent.futures.Future):
                _warn_not_async(handout)
            await self._await_work(handout, result)
        except asyncio.CancelledError as cancellation:
            error = self._explain(handout, cancellation)
        except GeneratorExit:  # the loop was closed
            raise
        except BaseException as failure:
            error = failure
        delivery._thread_calls.close(lambda: self._worker.conclude(handout, error))
        if error and not isinstance(error, Exception):
            raise error

    async def _await_work(self, handout: Handout, result: object) -> None:
        """Follows the rule of _futures.py in the loop."""
        owes_cancellation = False  # _await_foreign has ignored one
        while result is not None:
            is_of_another_loop = isinstance(result, asyncio.Future) and result.get_loop() is not self._loop
            if is_of_another_loop or isinstance(result, concurrent.futures.Future):
                result = await _await_foreign(result)
                owes_cancellation = self._is_canceled or handout.is_over()
            elif not inspect.isawaitable(result):
                return
            elif owes_cancellation:
                future = asyncio.ensure_future(result)
                future.cancel()
                result = await future
            else:
                result = await result  # "return send(job)" has not done the work yet

    def _explain(self, handout: Handout, cancellation: asyncio.CancelledError) -> Exception:
        """Returns the exception that stands for a canceled handler."""
        if self._is_canceled or self._shutdown.has_fired():
            return GiveBack()
        if handout.is_over():
            return handout.loss()
        failure = RuntimeError("the handler raised CancelledError, but its worker was not canceled")
        failure.__cause__ = cancellation
        return failure


def _warn_not_async(handout: Handout) -> None:
    is_first = _not_async_warning.acquire(blocking=False)
    if is_first:
        log.warning("latchkey: %s: %s", handout.what, NOT_ASYNC)


async def _await_foreign(future: Any) -> object:
    """Waits for the future of a thread or of another loop, despite cancellations: its work would run on."""
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[None] = loop.create_future()  # that of wrap_future never ends after a StopIteration

    def watch() -> None:
        future.add_done_callback(lambda _: call_soon(loop, lambda: ended.set_result(None)))

    if isinstance(future, concurrent.futures.Future):
        watch()
        await wait_despite_cancellations(ended)
    else:
        call_soon(future.get_loop(), watch)
        while future.get_loop().is_running() and not future.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([ended], timeout=LOOP_POLL)
    if not future.done():
        raise TypeError(LOOP_NOT_RUNNING)
    if future.cancelled():
        raise asyncio.CancelledError
    return future.result()
