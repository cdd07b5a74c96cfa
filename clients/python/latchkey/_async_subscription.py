"""Subscriptions for asyncio."""

from __future__ import annotations

import asyncio
from typing import Callable, Generator, TypeVar

from ._async_call import Call, forwarding
from ._hold import Message
from ._http import Request, Transport
from ._stop import Cancellation
from ._subscription import Subscription
from ._threads import Threads

T = TypeVar("T")


class AsyncSubscription:
    """The messages of a topic, for async for. One task at a time may read it.

    A canceled read loses nothing: it closes the connection, and the next read continues behind the last message.
    """

    def __init__(self, threads: Threads, transport: Transport, request: Request, after: str | None, stop: asyncio.Event | None):
        self._threads = threads
        self._transport = transport
        self._request = request
        self._event = stop
        self._reader = _Reader(transport, request, after or "", stop)
        self._is_reading = False
        self._is_closed = False

    def __await__(self) -> Generator[object, None, AsyncSubscription]:
        """Starts the subscription without waiting for a message."""
        return self._start().__await__()

    def __aiter__(self) -> AsyncSubscription:
        return self

    async def __anext__(self) -> Message:
        if not self._reader.position:
            await self._start()
        message = await self._read(self._reader.next_message)
        if message is None:
            raise StopAsyncIteration
        self._reader.position = message.position
        return message

    async def aclose(self) -> None:
        """Ends the subscription. Dropping the last reference does that too."""
        self._is_closed = True
        self._reader.stop.set()
        if not self._is_reading:
            self._reader.close()

    async def _start(self) -> AsyncSubscription:
        await self._read(self._reader.start)
        return self

    async def _read(self, step: Callable[[], T]) -> T:
        if self._is_reading:
            raise RuntimeError("another task is reading this subscription")
        self._is_reading = True
        reader = self._reader
        call = Call(self._threads, step, reader.stop)
        try:
            with forwarding(self._event, reader.stop):
                return await call.result()
        except asyncio.CancelledError:
            call.on_end(reader.close)
            if not self._is_closed:
                self._reader = _Reader(self._transport, self._request, reader.position, self._event)
            raise
        finally:
            self._is_reading = False


class _Reader:
    """The blocking side of an AsyncSubscription, until a read is canceled."""

    def __init__(self, transport: Transport, request: Request, position: str, event: asyncio.Event | None) -> None:
        self.position = position  # the caller has received every message up to it
        self.stop = Cancellation(event)
        self._subscription = Subscription(transport, request, position, self.stop)
        self._messages = self._subscription.messages()

    def start(self) -> None:
        self._subscription.start()
        self.position = self._subscription.position

    def next_message(self) -> Message | None:
        message = next(self._messages, None)
        if message is None:  # comments have moved the position, which prevents a false gap after a trim
            self.position = self._subscription.position
        return message

    def close(self) -> None:
        self._messages.close()
