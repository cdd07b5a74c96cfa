"""Locks and leaderships for asyncio.

One thread waits for a hold, passes it to the task, and releases it when the block's stop is set:

    task:    enter ─► wait ─────────────► body ─► set stop ─► wait ─► exit
    thread:    └────► acquire ─► notify ─► sleep ────┴─► release ─┘

1. The task sets stop without awaiting anything, so no cancellation can prevent the release.
2. It sets stop only when the body has ended or will never begin, or when the body calls release.
3. A release needs no further thread, so waiters cannot keep a holder from finishing.
4. After stop is set, the thread waits for the functions of to_thread before it releases.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import threading
from types import TracebackType
from typing import TYPE_CHECKING, Callable, TypeVar

from ._async_call import Call, call_soon, wait_for_holder
from ._async_cancel import cancel, cancelling, current_task, uncancel
from ._async_task_group import unwatch_task_groups, watch_task_groups
from ._async_to_thread import ThreadCalls
from ._errors import LatchkeyError, Lost, Refused
from ._hold import Hold, Holding, note_entry
from ._http import log
from ._stop import Cancellation, Stop
from ._threads import Threads

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

T = TypeVar("T")

_BlockKey = tuple["asyncio.Task[object]", str, str]  # the task, the agent's URL, and what is held
_Acquire = Callable[["asyncio.Task[object]", Stop], Hold]

_open_blocks: set[_BlockKey] = set()


class _Mirror(asyncio.Event):
    """Follows a threading.Event. is_set is right even before the loop has run again."""

    def __init__(self, source: threading.Event) -> None:
        super().__init__()
        self._source = source

    def is_set(self) -> bool:
        return self._source.is_set()


class AsyncHolding:
    """A view of a Holding from the running loop."""

    def __init__(self, holding: Holding, thread_calls: ThreadCalls, on_lost: Callable[[], object]) -> None:
        lost = _Mirror(holding.lost)
        stopping = _Mirror(holding.stopping)
        self.lost: asyncio.Event = lost
        """Set when the hold is lost or released, or the agent is silent, before another caller can have it."""
        self.stopping: asyncio.Event = stopping
        """Set when the hold will end soon: the agent is stopping, or the leader was asked to step down."""
        self._holding = holding
        self._thread_calls = thread_calls

        def report_loss() -> None:
            on_lost()
            lost.set()

        loop = asyncio.get_running_loop()
        holding._observe(lambda: call_soon(loop, stopping.set), lambda: call_soon(loop, report_loss))

    def check(self) -> None:
        """Raises Lost unless it is still held. Call it before each side effect, without await."""
        self._holding.check()

    async def to_thread(self, func: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Is asyncio.to_thread, but the release or verdict waits until func has ended, whichever task makes this call.

        If the task is canceled, this call waits for func, logs any exception of func, and then raises the cancellation.
        A func that still waits for a thread is not started. After a loss, a release, or the end of the block or handler,
        this call raises Lost and does not start func.

        A loss cannot stop func, so a long func should call check before each step.
        """
        if inspect.iscoroutinefunction(func):
            raise TypeError(f"{func!r} is async, and would not run in a thread; await it instead")
        return await self._thread_calls.run(self._holding, functools.partial(func, *args, **kwargs))


class AsyncHold(AsyncHolding):
    """A lock or leadership inside its async with block."""

    def __init__(self, hold: Hold, call: Call[None], thread_calls: ThreadCalls, task: asyncio.Task[object]) -> None:
        self.token: int = hold.token
        """The fencing token, which is larger than that of every earlier holder."""
        self._call = call
        self._task = task
        self._is_released = False
        self._has_canceled = False
        self._earlier_cancellations = cancelling(task)
        super().__init__(hold._holding, thread_calls, self._cancel_body)

    async def release(self) -> None:
        """Returns once the release is stored. It raises Lost if the hold ended early. A second call does nothing.

        The release waits for the functions of to_thread.
        """
        if self._is_released or self._call.is_inherited():
            return
        self._begin_release()
        await self._call.result()

    def _begin_release(self) -> None:
        self._is_released = True
        self._thread_calls.close()
        self._call.stop()

    def _cancel_body(self) -> None:
        if not self._is_released:
            self._has_canceled = cancel(self._task)

    def _uncancel(self) -> bool:
        """Takes back the cancellation that a loss has caused, and returns whether it was the only one."""
        if not self._has_canceled:
            return False
        return uncancel(self._task) <= self._earlier_cancellations

    async def _exit(self, error: BaseException | None) -> None:
        is_canceled_by_loss = self._uncancel()
        if isinstance(error, asyncio.CancelledError):
            self._begin_release()
            await self._call.stop_and_wait()
            if is_canceled_by_loss:
                raise self._holding._loss() from error
            return
        if not self._task.get_loop().is_running():  # the garbage collector is closing the task's coroutine
            self._begin_release()
            return
        try:
            await self.release()
        except LatchkeyError as failure:
            if error is None:
                raise
            if not isinstance(error, Lost):  # the block's own exception wins
                log.warning("latchkey: %s", failure)


class AsyncBlock:
    """What AsyncAgent.lock and lead return. Use it in one async with statement: a second entry raises Refused."""

    # Set by __aenter__:
    _key: _BlockKey
    _held: AsyncHold

    def __init__(self, threads: Threads, acquire: _Acquire, url: str, what: str, waits: bool) -> None:
        self._threads = threads
        self._acquire = acquire
        self._url = url
        self._what = what
        self._waits = waits
        self._is_entered = False
        self._thread_calls = ThreadCalls()

    async def __aenter__(self) -> AsyncHold:
        task = current_task()
        if self._is_entered:
            raise Refused(f"{self._what} can be entered only once; call agent.lock or agent.lead for each block")
        self._is_entered = True
        self._key = (task, self._url, self._what)
        if self._waits and self._key in _open_blocks:
            log.warning("latchkey: this task waits for %s inside its own block; it is not reentrant", self._what)

        hold, call = await self._wait(task)
        self._held = AsyncHold(hold, call, self._thread_calls, task)
        note_entry(hold._holding)
        try:
            self._held.check()
        except Lost:
            await self._held.release()
            raise
        _open_blocks.add(self._key)
        task.add_done_callback(self._warn_of_ended_task)
        watch_task_groups(task)
        return self._held

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        _open_blocks.discard(self._key)
        self._held._task.remove_done_callback(self._warn_of_ended_task)
        unwatch_task_groups(self._held._task)
        await self._held._exit(error)

    if not TYPE_CHECKING:  # so that a type checker still refuses these uses
        def __enter__(self, *_):
            raise TypeError(f'with AsyncAgent, {self._what} needs "async with"')

        __exit__ = __enter__
        __await__ = __enter__

    def _warn_of_ended_task(self, _: object) -> None:
        log.warning("latchkey: the task that entered %s has ended, so a loss cancels nothing; enter it in the task that does "
                    "the work, not through gather or wait_for, and limit the wait with wait=", self._what)

    async def _wait(self, task: asyncio.Task[object]) -> tuple[Hold, Call[None]]:
        """Returns the hold, and the call that releases it when stopped."""
        loop = asyncio.get_running_loop()
        stop = Cancellation()
        decided = asyncio.Event()
        granted: list[Hold] = []

        def keep() -> None:
            hold = self._acquire(task, stop)
            try:
                hold._holding._catch_up()  # here, so that the task's first check does not block the loop
                granted.append(hold)
                loop.call_soon_threadsafe(decided.set)  # fails if the loop is closed
                wait_for_holder(stop.wait, loop, self._what)
                self._thread_calls.wait()
            finally:
                hold.release()

        call = Call(self._threads, keep, stop)
        call.on_end(decided.set)
        await call.until(decided)
        if not granted:
            await call.result()  # raises why
        return granted[0], call
