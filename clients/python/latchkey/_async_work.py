"""Running the handlers of AsyncAgent in tasks."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import threading
from typing import Any, Awaitable, Callable, Coroutine

from . import _delivery
from ._async_cancel import ShutdownDetector, cancel, current_task
from ._async_hold import AsyncHolding
from ._async_inbox import call_soon, forwarding
from ._async_to_thread import ThreadCalls, wait_despite_cancellations
from ._collector import Collector
from ._futures import LOOP_NOT_RUNNING, LOOP_POLL
from ._handout import Handout
from ._inbox import Stopped, log
from ._link import CLEANUP_WAIT
from ._verdict import RELEASE
from ._window import Notice
from ._worker import GiveBack, Worker

NOT_ASYNC = "the handler returned nothing to await, so it has blocked the event loop; define it with async def, or use Agent"

_not_async_warning = threading.Lock()  # taken by the only warning, and never released


class AsyncDelivery(_delivery.BaseDelivery, AsyncHolding):
    """A job, a follow-up or a group's message, which is held while its async handler runs."""

    enqueue = _delivery.enqueue
    progress = _delivery.progress

    def __init__(self, handout: Handout, item: Notice, thread_calls: ThreadCalls) -> None:
        _delivery.BaseDelivery.__init__(self, handout, item)
        AsyncHolding.__init__(self, handout, thread_calls)


AsyncHandler = Callable[[AsyncDelivery], "Awaitable[object] | concurrent.futures.Future[Any]"]
AsyncManyHandler = Callable[[list[AsyncDelivery]], "Awaitable[object] | concurrent.futures.Future[Any]"]


def check_handler(handler: object) -> None:
    if not callable(handler) or inspect.isasyncgenfunction(handler) or inspect.isgeneratorfunction(handler):
        raise TypeError(f"{handler!r}: a handler must be an async function, and cannot be a generator")


class AsyncWorker:
    """One call of work, consume or follow_up."""

    def __init__(self, worker: Worker, handler: Callable[[Any], object]) -> None:
        check_handler(handler)
        self._worker = worker
        self._handler = handler
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[asyncio.Task[None], list[Handout]] = {}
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
                await self._dispatch()
        except Stopped:
            pass
        except Exception as error:
            self._errors.append(error)
        finally:
            self._worker.withdraw()

    async def _dispatch(self) -> None:
        """Starts the task for the next call of the handler."""
        handout, item = await self._worker.next()
        self._spawn([handout], self._handle(handout, item))

    def _spawn(self, handouts: list[Handout], call: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(call, name="latchkey " + handouts[0].what)
        self._tasks[task] = handouts
        task.add_done_callback(self._forget)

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
        handouts = self._tasks.pop(task)
        error = None if task.cancelled() else task.exception()
        if error:  # the program is ending
            self._errors.append(error)
            self._stop()
        for handout in handouts:
            if not handout.is_running and not handout.verdict:  # the task was interrupted before its handler
                handout.finish(RELEASE)

    async def _handle(self, handout: Handout, item: Notice) -> None:
        thread_calls = ThreadCalls()
        delivery = AsyncDelivery(handout, item, thread_calls)
        self._cancel_at_loss([handout], thread_calls)
        if self._shutdown.has_fired():
            self._worker.withdraw()
        if self._worker.announce(handout) and self._worker.start(handout):
            await self._call_handler([handout], thread_calls, delivery)

    def _cancel_at_loss(self, handouts: list[Handout], thread_calls: ThreadCalls) -> None:
        """Cancels the current task once, when the last of its deliveries is lost."""
        task = current_task()
        held = list(handouts)

        def note_loss() -> None:
            while held and held[-1].is_over():
                held.pop()
                if not held and not thread_calls.is_closed:
                    cancel(task)

        for handout in handouts:
            handout.on_loss = functools.partial(call_soon, self._loop, note_loss)

    async def _call_handler(self, handouts: list[Handout], thread_calls: ThreadCalls, argument: object) -> None:
        error: BaseException | None = None
        try:
            result: object = self._handler(argument)
            if not inspect.isawaitable(result) and not isinstance(result, concurrent.futures.Future):
                _warn_not_async(handouts[0])
            await self._await_work(handouts, result)
        except asyncio.CancelledError as cancellation:
            error = self._explain(handouts, cancellation)
        except GeneratorExit:  # the loop was closed
            raise
        except BaseException as failure:
            error = failure
        thread_calls.close(lambda: self._worker.conclude(handouts, error))
        if error and not isinstance(error, Exception):
            raise error

    async def _await_work(self, handouts: list[Handout], result: object) -> None:
        """Follows the rule of _futures.py in the loop."""
        owes_cancellation = False  # _await_foreign has ignored one
        while result is not None:
            is_of_another_loop = isinstance(result, asyncio.Future) and result.get_loop() is not self._loop
            if is_of_another_loop or isinstance(result, concurrent.futures.Future):
                result = await _await_foreign(result)
                owes_cancellation = self._is_canceled or _are_over(handouts)
            elif not inspect.isawaitable(result):
                return
            elif owes_cancellation:
                future = asyncio.ensure_future(result)
                future.cancel()
                result = await future
            else:
                result = await result  # "return send(job)" has not done the work yet

    def _explain(self, handouts: list[Handout], cancellation: asyncio.CancelledError) -> Exception:
        """Returns the exception that stands for a canceled handler."""
        if self._is_canceled or self._shutdown.has_fired():
            return GiveBack()
        if _are_over(handouts):
            return handouts[0].loss()
        failure = RuntimeError("the handler raised CancelledError, but its worker was not canceled")
        failure.__cause__ = cancellation
        return failure


class AsyncManyWorker(AsyncWorker):
    """One call of work_many."""

    def __init__(self, collector: Collector, handler: AsyncManyHandler) -> None:
        super().__init__(collector.worker, handler)
        self._collector = collector

    async def _dispatch(self) -> None:
        while len(self._tasks) >= self._collector.concurrency:
            await asyncio.wait(list(self._tasks), return_when=asyncio.FIRST_COMPLETED)
        collected: dict[Handout, Notice] = {}
        try:
            await self._collector.collect(collected)
        except BaseException:
            self._worker.withdraw()
            for handout in collected:
                handout.finish(RELEASE)
            raise
        if collected:
            self._spawn(list(collected), self._handle_many(collected))

    async def _handle_many(self, collected: dict[Handout, Notice]) -> None:
        if self._shutdown.has_fired():
            self._worker.withdraw()
            return
        thread_calls = ThreadCalls()  # shared, because a function may work for all of the jobs
        self._cancel_at_loss(list(collected), thread_calls)
        deliveries = [AsyncDelivery(handout, item, thread_calls) for handout, item in collected.items()]
        started = [delivery for delivery in deliveries if self._worker.start(delivery._grant)]
        if started:
            await self._call_handler([delivery._grant for delivery in started], thread_calls, started)


def _are_over(handouts: list[Handout]) -> bool:
    return all(handout.is_over() for handout in handouts)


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
