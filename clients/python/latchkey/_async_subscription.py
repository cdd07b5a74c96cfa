"""Subscriptions for asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import math
from typing import Generator, Iterator

from ._async_inbox import LoopInbox, check_stop
from ._async_turns import take_turn
from ._base import BaseAgent
from ._inbox import Stop, Stopped
from ._item import Message
from ._subscription import Reader
from ._subscription_start import Start

LINGER = 0.5  # seconds for which the agent's side outlasts a canceled read


def subscribe(
    self: BaseAgent, topic: str, *, match: bool = False, after: str | None = None, earliest: bool = False,
    stop: asyncio.Event | None = None, max_age: float | None = None,
) -> AsyncSubscription:
    """Is Agent.subscribe for async for. It starts at the call, in the background; the first read raises a refusal.

    A later publish to the topic (with match, to any topic) waits for that start, with any Agent or AsyncAgent of this
    process that has the same URL. Before any other publish, and before you use the subscription's position, wait for
    the start yourself: "messages = await agent.subscribe(...)".
    """
    check_stop(stop)
    return AsyncSubscription(Reader(self._link, topic, match, after, earliest, max_age), stop)


class AsyncSubscription:
    """The messages of a topic or pattern, for async for. One task at a time may read it.

    A canceled read loses nothing, so a caller may poll with a short timeout.
    """

    _start: Start | None = None  # a canceled read does not stop it
    _inbox: LoopInbox | None = None
    _linger: asyncio.TimerHandle | None = None
    _is_reading = False

    def __init__(self, reader: Reader, stop: asyncio.Event | None) -> None:
        self._reader = reader
        self._caller_stop = stop
        self._stop = Stop(stop)
        if not reader.position:
            self._start = reader.start(self._stop)

    @property
    def position(self) -> str:
        """A subscription with after=position continues with exactly what this one has not yet yielded.

        Without after, it is known once the subscription has been awaited or read. Before that it raises RuntimeError.
        """
        if not self._reader.position:
            raise RuntimeError('the subscription has not started: use "messages = await agent.subscribe(...)"')
        return self._reader.latest_position()

    def __del__(self) -> None:
        self._stop.set()
        self._reader.disconnect()

    def __await__(self) -> Generator[object, None, AsyncSubscription]:
        """Waits until the subscription has started, without waiting for a message."""
        return self._await_start().__await__()

    def __aiter__(self) -> AsyncSubscription:
        return self

    async def __anext__(self) -> Message:
        with self._reading() as inbox:
            await take_turn()
            await self._find_position(inbox)
            return await self._reader.next(inbox)
        await asyncio.sleep(0)  # a caller that repeats its async for must not block the loop
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Ends the subscription. Dropping the last reference does that too."""
        self.__del__()
        if self._inbox:
            self._inbox.put(False)

    async def _await_start(self) -> AsyncSubscription:
        with self._reading() as inbox:
            await self._find_position(inbox)
        return self

    async def _find_position(self, inbox: LoopInbox) -> None:
        while not self._reader.position and not self._stop.is_set():
            start = self._start = self._start or self._reader.start(self._stop)
            await start.wait(inbox, math.inf)
            self._start = None  # after an error or a fork, the next read tries again
            if start.error:
                raise start.error
            self._reader.position = start.position
        if self._stop.is_set():
            raise Stopped

    @contextlib.contextmanager
    def _reading(self) -> Iterator[LoopInbox]:
        """Surrounds a read, and suppresses its Stopped."""
        if self._is_reading:
            raise RuntimeError("another task is reading this subscription")
        if self._linger:
            self._linger.cancel()
        if not self._inbox or self._inbox.loop is not asyncio.get_running_loop():
            self._inbox = LoopInbox(self._stop)
        self._is_reading = True
        try:
            with _woken_by(self._caller_stop, self._inbox):
                yield self._inbox
        except Stopped:
            self._reader.disconnect()
        except asyncio.CancelledError:
            self._linger = self._inbox.loop.call_later(LINGER, self._reader.disconnect)
            raise
        finally:
            self._is_reading = False


class _StopWatch:
    """Wakes the reads of one loop when their stop is set. They share it, because removing one of an Event's waiters
    searches all the others."""

    def __init__(self, stop: asyncio.Event) -> None:
        self.inboxes: set[LoopInbox] = set()
        self.task = asyncio.create_task(self._wake_all(stop))

    async def _wake_all(self, stop: asyncio.Event) -> None:
        await stop.wait()
        for inbox in self.inboxes:
            inbox.wake()


_stop_watches: dict[tuple[asyncio.Event, asyncio.AbstractEventLoop], _StopWatch] = {}


@contextlib.contextmanager
def _woken_by(stop: asyncio.Event | None, inbox: LoopInbox) -> Iterator[None]:
    if stop is None:
        yield
        return
    key = (stop, inbox.loop)
    watch = _stop_watches.get(key)
    if not watch or watch.task.done():  # the program may have cleared its stop again
        watch = _stop_watches[key] = _StopWatch(stop)
    watch.inboxes.add(inbox)
    try:
        yield
    finally:
        watch.inboxes.remove(inbox)
        if not watch.inboxes:
            watch.task.cancel()
            if _stop_watches.get(key) is watch:
                del _stop_watches[key]
