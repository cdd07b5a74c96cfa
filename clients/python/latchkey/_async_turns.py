"""Sharing an event loop between subscriptions and its other tasks."""

from __future__ import annotations

import asyncio
import collections
import threading

TURNS_PER_PASS = 128

_local = threading.local()  # has the _Turns of the thread's latest loop


async def take_turn() -> None:
    """Lets only so many callers go on in one pass of the loop, in their order.

    A read of a buffered message does not yield. Without turns, a lock would wait for all messages of all subscriptions.
    """
    loop = asyncio.get_running_loop()
    if not hasattr(_local, "turns") or _local.turns.loop is not loop:
        _local.turns = _Turns(loop)
    turns: _Turns = _local.turns
    if not turns.try_take():
        await turns.enqueue()


class _Turns:
    """Invariant: while a turn is taken, the next pass is scheduled. Callers wait only while all are taken."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._taken = 0
        self._waiting: collections.deque[asyncio.Future[None]] = collections.deque()

    def try_take(self) -> bool:
        if self._taken == TURNS_PER_PASS:
            return False
        if self._taken == 0:
            self.loop.call_soon(self._begin_pass)
        self._taken += 1
        return True

    def enqueue(self) -> asyncio.Future[None]:
        turn = self.loop.create_future()
        self._waiting.append(turn)
        return turn

    def _begin_pass(self) -> None:
        self._taken = 0
        while self._waiting and self.try_take():
            turn = self._waiting.popleft()
            if not turn.cancelled():
                turn.set_result(None)
