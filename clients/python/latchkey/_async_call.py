"""Awaiting and canceling a blocking call that runs in another thread."""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import contextlib
import contextvars
from typing import Callable, Generic, Iterator, TypeVar

from ._http import GRACE, log
from ._process import current_process
from ._stop import Cancellation
from ._threads import Threads

T = TypeVar("T", covariant=True)

CLEANUP_WAIT = 0.5  # seconds for which a canceled task waits for the agent
CLOSED_POLL = 2.0  # seconds between two checks that a holder's loop was closed, after which its task never runs again

_stopped: set[Call[object]] = set()  # those that still clean up


class Call(Generic[T]):
    """Starts a function that ends soon after stop is set. The function owns its cleanup, so no cancellation can skip that."""

    def __init__(self, threads: Threads, function: Callable[[], T], stop: Cancellation) -> None:
        self._function = function
        self._stop = stop
        self._process = current_process()
        self._context = contextvars.copy_context()
        self._outcome: concurrent.futures.Future[T] = concurrent.futures.Future()
        self._loop = asyncio.get_running_loop()
        self.ended = asyncio.Event()
        self.on_end(self.ended.set)
        threads.submit(self)

    def run(self) -> None:
        try:
            self._outcome.set_result(self._context.run(self._function))
        except BaseException as error:
            self._outcome.set_exception(error)

    def refuse(self, error: Exception) -> None:
        self._outcome.set_exception(error)

    def is_inherited(self) -> bool:
        """Returns whether this is a forked child, in which the function does not run."""
        return self._process is not current_process()

    def is_of_running_loop(self) -> bool:
        return self._loop is asyncio.get_running_loop()

    def on_end(self, callback: Callable[[], object]) -> None:
        """Has the loop run callback when the function has ended."""
        loop = self._loop
        self._outcome.add_done_callback(lambda _: call_soon(loop, callback))

    async def result(self) -> T:
        await self.until(self.ended)
        return self._outcome.result()

    async def until(self, event: asyncio.Event) -> None:
        """Waits for an event, and stops the call if the task is canceled."""
        try:
            await event.wait()
        except asyncio.CancelledError:
            await self.stop_and_wait()
            raise

    async def stop_and_wait(self) -> None:
        """Stops the function. It waits briefly, so that a caller which tries again at once meets no remains of this call."""
        self.stop()
        if self.is_inherited():
            return
        done = asyncio.Event()
        self.on_end(done.set)
        timer = self._loop.call_later(CLEANUP_WAIT, done.set)
        try:
            await done.wait()
        finally:
            timer.cancel()

    def stop(self) -> None:
        if self.is_inherited():
            return
        self._stop.set()
        _stopped.add(self)
        self._outcome.add_done_callback(lambda _: _stopped.discard(self))


def call_soon(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    """Schedules a callback from another thread, unless the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback)


def wait_for_holder(wait: Callable[[float | None], bool], loop: asyncio.AbstractEventLoop, what: str) -> None:
    """Blocks until a body or handler has ended. Closing its loop does not end it: a thread may still do its work."""
    while not loop.is_closed():
        if wait(CLOSED_POLL):
            return
    if not wait(0):
        log.warning("latchkey: %s stays held until this process exits, because its event loop was closed; "
                    "cancel and await the loop's tasks first, as asyncio.run does", what)
        wait(None)


def check_stop(stop: asyncio.Event | None) -> None:
    if stop is not None and not isinstance(stop, asyncio.Event):
        raise TypeError(f"stop={stop!r} must be an asyncio.Event")


@contextlib.contextmanager
def forwarding(event: asyncio.Event | None, stop: Cancellation) -> Iterator[None]:
    """Sets stop as soon as the caller's event is set."""

    async def forward(event: asyncio.Event) -> None:
        await event.wait()
        stop.set()

    with contextlib.ExitStack() as stack:
        if event is not None:
            task = asyncio.create_task(forward(event))
            stack.callback(task.cancel)
        yield


@atexit.register
def _await_cleanup() -> None:
    """Lets releases reach the agent. The exit would end their threads, and the next holder would wait for the promised time."""
    outcomes = [call._outcome for call in _stopped.copy() if not call.is_inherited()]
    concurrent.futures.wait(outcomes, GRACE)
