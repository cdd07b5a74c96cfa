"""An inbox on which a task waits without blocking its event loop."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import math
import threading
from typing import Any, ContextManager, Iterator, Optional, cast

from ._inbox import Flag, Inbox, Stopped
from ._window import Action

_local = threading.local()  # has the Bell of the thread's latest loop


class Bell:
    """Has a loop run the actions of other threads, with one wake-up for all that arrive together."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._actions: collections.deque[Action] = collections.deque()
        self._is_rung = False

    def ring(self, action: Action) -> None:
        self._actions.append(action)
        if not self._is_rung:
            self._is_rung = True
            call_soon(self.loop, self._run)

    def _run(self) -> None:
        self._is_rung = False
        while self._actions:
            self._actions.popleft()()


class LoopInbox(Inbox):
    """Belongs to the running loop. A get that is canceled takes no item."""

    def __init__(self, stop: Flag | None = None) -> None:
        self.loop = asyncio.get_running_loop()
        if not hasattr(_local, "bell") or _local.bell.loop is not self.loop:
            _local.bell = Bell(self.loop)
        self._bell: Bell = _local.bell
        self.stop = stop
        self._queue: collections.deque[object] = collections.deque()
        self._waiter: asyncio.Future[None] | None = None

    def put(self, item: object) -> None:
        self._queue.append(item)
        self._bell.ring(self.wake)

    async def get(self, timeout: float = math.inf) -> Any:
        deadline = timeout if timeout == math.inf else self.loop.time() + timeout
        while self.stop is None or not self.stop.is_set():
            if self._queue:
                return self._queue.popleft()
            if deadline < math.inf and self.loop.time() >= deadline:
                return None
            self._waiter = self.loop.create_future()
            timer = self.loop.call_at(deadline, self.wake) if deadline < math.inf else None
            try:
                await self._waiter
            finally:
                if timer:
                    timer.cancel()
        raise Stopped

    def wake(self) -> None:
        """Makes get look again."""
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def watching_stop(self) -> ContextManager[None]:
        stop = cast(Optional[asyncio.Event], self.stop)
        check_stop(stop)
        return forwarding(stop, self.wake)

    def is_orphaned(self) -> bool:
        return self.loop.is_closed()


def call_soon(loop: asyncio.AbstractEventLoop, callback: Action) -> None:
    """Schedules a callback from any thread, unless the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback)


def check_stop(stop: asyncio.Event | None) -> None:
    if stop is not None and not isinstance(stop, asyncio.Event):
        raise TypeError(f"stop={stop!r} must be an asyncio.Event")


@contextlib.contextmanager
def forwarding(event: asyncio.Event | None, action: Action) -> Iterator[None]:
    """Runs action as soon as the caller's event is set."""

    async def forward(event: asyncio.Event) -> None:
        await event.wait()
        action()

    with contextlib.ExitStack() as stack:
        if event is not None:
            stack.callback(asyncio.create_task(forward(event)).cancel)
        yield
