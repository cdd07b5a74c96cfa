"""Waiting and repeating, for calls that are written once as coroutines.

A coroutine awaits only its inbox. The Inbox of this module blocks and never suspends, so Agent runs the coroutine to its
end in the caller's thread. AsyncAgent gives it an inbox that suspends.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import logging
import math
import random
import threading
import time
from typing import TYPE_CHECKING, Any, Awaitable, Callable, ContextManager, Coroutine, Generator, Protocol, TypeVar

from ._errors import Full, LatchkeyError, TLSOutage, Unavailable, Uncertain

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

T = TypeVar("T")
Errors = tuple[type[LatchkeyError], ...]

log = logging.getLogger("latchkey")

STOP_POLL = 0.1  # seconds between two looks at a stop, because a threading.Event has no callbacks
FIRST_PAUSE = 0.1  # seconds before the first repetition of a call
TRANSIENT: Errors = (Unavailable, Uncertain, Full)


class Stopped(Exception):
    """A stop has ended a wait."""


class Flag(Protocol):
    """The Event of threading or asyncio."""

    def is_set(self) -> bool: ...


class Stop:
    """Is set by the client or through the caller's event."""

    def __init__(self, event: Flag | None) -> None:
        self._event = event
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set or self._event is not None and self._event.is_set()

    def set(self) -> None:
        self._is_set = True


class Inbox:
    """Any thread or signal handler may put. One caller at a time gets.

    It is no SimpleQueue. Before Python 3.13, the get of one blocks forever if its timeout passes during a signal handler.
    """

    def __init__(self, stop: Flag | None = None) -> None:
        if stop is not None and not hasattr(stop, "is_set"):
            raise TypeError(f"stop={stop!r} must be a threading.Event")
        self.stop = stop
        self._items: collections.deque[object] = collections.deque()
        self._wakeup = threading.Lock()  # put releases it

    def put(self, item: object) -> None:
        self._items.append(item)
        try:
            self._wakeup.release()
        except RuntimeError:  # a wake-up is pending
            pass

    async def get(self, timeout: float = math.inf) -> Any:
        """Returns the next item, or None after timeout. It raises Stopped if the stop is set."""
        while self.stop is None or not self.stop.is_set():
            if self._items:
                return self._items.popleft()
            if timeout <= 0:
                return None
            if self.stop is None and timeout == math.inf and not runs_signal_handlers():
                self._wakeup.acquire()
            elif not self._wakeup.acquire(timeout=min(timeout, STOP_POLL)):
                timeout -= STOP_POLL
        raise Stopped

    def watching_stop(self) -> ContextManager[None]:
        """Makes the caller's stop end a get within the with block. This inbox polls, and needs no help."""
        return contextlib.nullcontext()

    def is_orphaned(self) -> bool:
        """Returns whether the caller will never run again."""
        return False


def runs_signal_handlers() -> bool:
    """A signal that another thread receives does not end the main thread's wait. Its handler runs only after that wait."""
    return threading.current_thread() is threading.main_thread()


def run(coroutine: Coroutine[Any, Any, T] | Generator[Any, None, T]) -> T:
    """Runs a coroutine whose inbox blocks."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a blocking call was suspended")


def blocking(call: Callable[P, Awaitable[T]]) -> Callable[P, T]:
    """Turns a call of AsyncAgent, or of what it holds, into that of Agent."""

    @functools.wraps(call)
    def blocking_call(*args: P.args, **kwargs: P.kwargs) -> T:
        return run(call(*args, **kwargs).__await__())

    return blocking_call


class Backoff:
    """The pauses between the attempts of one outage, which it reports once."""

    def __init__(self, what: str) -> None:
        self.resume = -math.inf  # the monotonic time of the next attempt
        self._what = what
        self.reset()

    def reset(self) -> None:
        self._pause = 0.0
        self._has_reported_tls = False

    def note(self, error: Exception) -> None:
        is_tls = isinstance(error, TLSOutage)  # it needs an operator, so an earlier error must not hide it
        if not self._pause or is_tls and not self._has_reported_tls:
            log.warning("latchkey: %s: %s; retrying", self._what, error)
        self._has_reported_tls = self._has_reported_tls or is_tls
        self._pause = min(2 * self._pause or FIRST_PAUSE, 1.0)
        self.resume = time.monotonic() + random.uniform(self._pause / 2, self._pause)


async def persist(what: str, attempt: Callable[[], Awaitable[T]], inbox: Inbox, deadline: float, despite: Errors) -> T:
    """Repeats attempt with a backoff, and raises the last error at the deadline."""
    backoff = Backoff(what)
    while True:
        try:
            return await attempt()
        except despite as error:
            if time.monotonic() >= deadline:
                raise
            backoff.note(error)
        await inbox.get(min(backoff.resume, deadline) - time.monotonic())
