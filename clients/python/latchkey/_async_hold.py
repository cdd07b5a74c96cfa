"""What a task holds, and the async with blocks of holds.

1. A block's end begins the release without awaiting anything, so no cancellation can prevent it.
2. A release or verdict waits for the functions of to_thread, whatever becomes of the tasks or the loop.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
from types import TracebackType
from typing import TYPE_CHECKING, Callable, Generic, TypeVar

from ._async_cancel import cancel, cancelling, current_task, uncancel
from ._async_inbox import LoopInbox, call_soon
from ._async_task_group import unwatch_task_groups, watch_task_groups
from ._async_to_thread import ThreadCalls
from ._cached import cached
from ._claim import Claim
from ._errors import LatchkeyError, Lost, Refused
from ._grant import Grant
from ._hold import Holding, report_release
from ._inbox import log
from ._link import linger

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

T = TypeVar("T")
H = TypeVar("H", bound="AsyncBlockHold")

_open_blocks: set[tuple[asyncio.Task[object], object, str]] = set()  # the task, the agent, and what is held


class _Mirror(asyncio.Event):
    """Follows a condition of a grant. is_set is right even before the loop has run again."""

    def __init__(self, grant: Grant, condition: Callable[[], bool], loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self._condition = condition
        grant.observe(lambda: call_soon(loop, self.set) if condition() else None)

    def is_set(self) -> bool:
        return self._condition()


class AsyncHolding(Holding):
    """A view of a grant from the running loop."""

    _inbox = LoopInbox

    def __init__(self, grant: Grant, thread_calls: ThreadCalls) -> None:
        self._grant = grant
        self._loop = asyncio.get_running_loop()
        self._thread_calls = thread_calls
        if sys.version_info < (3, 10):  # an Event must be made in its loop's thread
            self.lost, self.stopping

    @cached
    def lost(self) -> asyncio.Event:
        """Set when the hold is lost or released, or the agent is silent, before another caller can have it."""
        return _Mirror(self._grant, self._grant.is_over, self._loop)

    @cached
    def stopping(self) -> asyncio.Event:
        """Set when the hold will end soon: the agent is stopping, or the leader was asked to step down."""
        return _Mirror(self._grant, self._grant.is_stopping, self._loop)

    async def to_thread(self, func: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Is asyncio.to_thread, but the release or verdict waits until func has ended, whichever task makes this call.

        If the task is canceled, this call waits for func, logs any exception of func, and then raises the cancellation.
        A func that still waits for a thread is not started. After a loss, a release, or the end of the block or handler,
        this call raises Lost and does not start func.

        A loss cannot stop func, so a long func should call check before each step.
        """
        if inspect.iscoroutinefunction(func):
            raise TypeError(f"{func!r} is async, and would not run in a thread; await it instead")
        return await self._thread_calls.run(self._grant, functools.partial(func, *args, **kwargs))


class AsyncBlockHold(AsyncHolding):
    """A hold inside its async with block."""

    _has_canceled = False

    def __init__(self, grant: Grant, task: asyncio.Task[object]) -> None:
        super().__init__(grant, ThreadCalls())
        self._task = task
        self._earlier_cancellations = cancelling(task)
        grant.on_loss = functools.partial(call_soon, self._loop, self._cancel_task)

    def _cancel_task(self) -> None:
        if not self._thread_calls.is_closed:
            self._has_canceled = cancel(self._task)

    async def release(self) -> None:
        """Returns once the release is stored. It raises Lost if the hold ended early. A second call does nothing.

        The release waits for the functions of to_thread.
        """
        if self._thread_calls.is_closed or self._grant.is_inherited():
            return
        self._thread_calls.close(self._grant.release)
        try:
            await self._grant.released()
        except asyncio.CancelledError:
            await linger(self._grant)
            raise

    async def _exit(self, error: BaseException | None) -> None:
        if not self._thread_calls.is_closed:
            self._grant.note_exit(error)
        # This takes back the cancellation that a loss has caused.
        is_canceled_by_loss_alone = self._has_canceled and uncancel(self._task) <= self._earlier_cancellations
        if isinstance(error, asyncio.CancelledError):
            self._thread_calls.close(self._grant.release)
            await linger(self._grant)
            if is_canceled_by_loss_alone:
                raise self._grant.loss() from error
        elif not self._loop.is_running():  # the garbage collector is closing the task's coroutine
            self._thread_calls.close(self._grant.release)
        else:
            try:
                await self.release()
            except LatchkeyError as failure:
                report_release(failure, error)


class AsyncHold(AsyncBlockHold):
    """A lock or leadership inside its async with block."""

    def __init__(self, grant: Grant, task: asyncio.Task[object]) -> None:
        super().__init__(grant, task)
        self.token: int = grant.token
        """The fencing token, which is larger than that of every earlier holder that excludes this one."""


class AsyncPermit(AsyncBlockHold):
    """Permits of a semaphore. It is an AsyncHold without a token."""


class AsyncBlock(Generic[H]):
    """What AsyncAgent.lock and the like return. Use it in one async with statement: a second entry raises Refused."""

    _held: H  # set by __aenter__
    _is_entered = False

    def __init__(self, claim: Claim, kind: Callable[[Grant, asyncio.Task[object]], H]) -> None:
        self._kind = kind
        self._claim = claim
        self._what = claim.what

    async def __aenter__(self) -> H:
        task = current_task()
        if self._is_entered:
            raise Refused(f"{self._what} can be entered only once; call agent.lock or agent.lead for each block")
        self._is_entered = True
        self._key = (task, self._claim.location, self._what)
        if any((task, self._claim.location, rival) in _open_blocks for rival in self._claim.rivals):
            log.warning("latchkey: this task waits for %s inside its own block; it is not reentrant", self._what)
        try:
            await self._claim.acquire()
            self._held = self._kind(self._claim.grant, task)
            self._held.check()
        except Lost:
            await self._held.release()
            raise
        except BaseException:
            self._claim.withdraw()
            raise
        self._claim.enter()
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


def entering(new_claim: Callable[P, Claim], kind: Callable[[Grant, asyncio.Task[object]], H]) -> Callable[P, AsyncBlock[H]]:
    """Returns the method of AsyncAgent for a claim, which async with acquires."""

    @functools.wraps(new_claim)
    def block(*args: P.args, **kwargs: P.kwargs) -> AsyncBlock[H]:
        return AsyncBlock(new_claim(*args, **kwargs), kind)

    return block
