"""Subscriptions for asyncio."""

from __future__ import annotations

import asyncio
from typing import Generator

from ._async_call import Call, forwarding
from ._hold import Message
from ._http import Request, Transport
from ._start import Start
from ._stop import Cancellation
from ._subscription import Subscription
from ._threads import Threads

LINGER = 0.5  # seconds for which the connection outlasts a canceled read


class AsyncSubscription:
    """The messages of a topic, for async for. One task at a time may read it.

    A canceled read loses nothing: the next read takes over its result, so a caller may poll with a short timeout. Unless
    that read comes within LINGER, the connection is closed meanwhile.
    """

    def __init__(self, threads: Threads, transport: Transport, request: Request, after: str | None, stop: asyncio.Event | None):
        self._threads = threads
        self._transport = transport
        self._request = request
        self._caller_stop = stop
        self._position = after or ""  # the caller has received every message up to it
        self._start = None if after else Start(transport, request, Cancellation(stop))  # a canceled read does not stop it
        self._reader = self._new_reader()
        self._call: Call[Message | None] | None = None  # until its result is taken
        self._linger: asyncio.TimerHandle | None = None
        self._is_reading = False
        self._is_closed = False
        if self._start:
            threads.submit(self._start)

    def __del__(self) -> None:
        self._drop_start()
        self._reader.stop.set()

    def __await__(self) -> Generator[object, None, AsyncSubscription]:
        """Waits until the subscription has started, without waiting for a message."""
        return self._await_start().__await__()

    def __aiter__(self) -> AsyncSubscription:
        return self

    async def __anext__(self) -> Message:
        while not self._has_ended():
            message = await self._read()
            if message:
                return message
        self._disconnect()
        await asyncio.sleep(0)  # a caller that repeats its async for must not block the loop
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Ends the subscription. Dropping the last reference does that too."""
        self._is_closed = True
        self._drop_start()
        self._disconnect()

    async def _await_start(self) -> AsyncSubscription:
        while not self._position and not self._has_ended():
            await self._read()
        return self

    def _has_ended(self) -> bool:
        return self._is_closed or self._caller_stop is not None and self._caller_stop.is_set()

    async def _read(self) -> Message | None:
        if self._is_reading:
            raise RuntimeError("another task is reading this subscription")
        if self._linger:
            self._linger.cancel()
        call = self._pending_call()
        self._is_reading = True
        try:
            with forwarding(self._caller_stop, self._reader.stop):
                await call.ended.wait()
        except asyncio.CancelledError:
            self._linger = asyncio.get_running_loop().call_later(LINGER, self._disconnect)
            raise
        finally:
            self._is_reading = False

        self._call = None
        self._position = self._reader.subscription.position
        try:
            return await call.result()
        except Exception:
            self._drop_start()
            self._disconnect()  # the next read tries again, or continues behind the gap
            raise

    def _pending_call(self) -> Call[Message | None]:
        """Returns the call of a canceled read, or else starts one."""
        if self._call and self._call.is_of_running_loop():
            return self._call
        if self._call:
            self._disconnect()
        if self._reader.stop.is_set():
            self._reader = self._new_reader()
        self._call = Call(self._threads, self._reader.advance, self._reader.stop)
        return self._call

    def _new_reader(self) -> _Reader:
        return _Reader(self._transport, self._request, self._position, self._start, Cancellation(self._caller_stop))

    def _drop_start(self) -> None:
        if self._start:
            self._start.stop.set()
        self._start = None

    def _disconnect(self) -> None:
        self._reader.stop.set()
        if self._call:
            self._call.on_end(self._reader.close)
        else:
            self._reader.close()


class _Reader:
    """The blocking side of an AsyncSubscription, until stop is set."""

    def __init__(self, transport: Transport, request: Request, position: str, start: Start | None, stop: Cancellation) -> None:
        self.stop = stop
        self._start = start
        self.subscription = Subscription(transport, request, position, stop)
        self._messages = self.subscription.messages()

    def advance(self) -> Message | None:
        """Gets the first position, or else the next message. It returns None for the former, and after a stop."""
        if not self.subscription.position:
            if self._start:
                self.subscription.position = self._start.position(self.stop)
            self.subscription.start()  # does nothing if there is a position by now
            return None
        message = next(self._messages, None)
        if message is None:
            self.stop.set()  # the caller may clear its event
        return message

    def close(self) -> None:
        self._messages.close()
