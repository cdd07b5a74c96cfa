"""Iterating over a Reader with async for."""

from __future__ import annotations

import asyncio
import functools
from typing import TYPE_CHECKING, Callable, Generic, TypeVar

from ._async_inbox import LoopInbox, forwarding
from ._inbox import Stop, Stopped
from ._reader import Reader

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

T = TypeVar("T")


class AsyncReader(Generic[T]):
    """One task at a time may read it. Unlike an async generator, it continues after a canceled read."""

    _inbox: LoopInbox | None = None
    _is_reading = False

    def __init__(self, reader: Reader[T], stop: asyncio.Event | None) -> None:
        self._reader = reader
        self._caller_stop = stop
        self._stop = Stop(stop)

    def __del__(self) -> None:
        self._close()

    def __aiter__(self) -> AsyncReader[T]:
        return self

    async def __anext__(self) -> T:
        if self._is_reading:
            raise RuntimeError("another task is reading this iterator")
        if self._stop.is_set():
            self._close()
            raise StopAsyncIteration
        if not self._inbox or self._inbox.loop is not asyncio.get_running_loop():
            self._inbox = LoopInbox(self._stop)
        self._is_reading = True
        try:
            with forwarding(self._caller_stop, self._inbox.wake):
                return await self._reader.next(self._inbox)
        except Stopped:
            self._close()
            raise StopAsyncIteration from None
        except Exception:
            self._close()
            raise
        finally:
            self._is_reading = False

    async def aclose(self) -> None:
        """Ends the iteration. Dropping the last reference does that too."""
        self._close()
        if self._inbox:
            self._inbox.wake()

    def _close(self) -> None:
        self._stop.set()
        self._reader.disconnect()


def iterating(new_reader: Callable[P, Reader[T]]) -> Callable[P, AsyncReader[T]]:
    """Returns the method of AsyncAgent for a reader."""

    @functools.wraps(new_reader)
    def iterator(*args: P.args, **kwargs: P.kwargs) -> AsyncReader[T]:
        return AsyncReader(new_reader(*args, **kwargs), None)

    return iterator
