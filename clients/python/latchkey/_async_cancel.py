"""Counting a task's cancellations, so that an inner block does not take an outer block's for its own.

Before Python 3.11 asyncio has no count, and this module counts those that the client makes.
"""

from __future__ import annotations

import asyncio
import sys
import weakref

if sys.version_info >= (3, 11):
    def cancel(task: asyncio.Task[object]) -> bool:
        return task.cancel()

    def cancelling(task: asyncio.Task[object]) -> int:
        return task.cancelling()

    def uncancel(task: asyncio.Task[object]) -> int:
        return task.uncancel()

else:
    _counts: weakref.WeakKeyDictionary[asyncio.Task[object], int] = weakref.WeakKeyDictionary()

    def cancel(task: asyncio.Task[object]) -> bool:
        _counts[task] = cancelling(task) + 1
        return task.cancel()

    def cancelling(task: asyncio.Task[object]) -> int:
        return _counts.get(task, 0)

    def uncancel(task: asyncio.Task[object]) -> int:
        _counts[task] -= 1
        return _counts[task]


def current_task() -> asyncio.Task[object]:
    task = asyncio.current_task()
    if task is None:
        raise RuntimeError("AsyncAgent must be used in a task, which a loss can cancel")
    return task


class ShutdownDetector:
    """Detects, inside its with block, that every task has just been canceled, as at the end of asyncio.run.

    Only such a cancellation reaches the detector's task, and through it the future that the task awaits.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._future: asyncio.Future[None] = self._loop.create_future()
        self._is_active = False

    def __enter__(self) -> None:
        self._is_active = True
        self._arm()

    def __exit__(self, *_: object) -> None:
        self._is_active = False
        if not self._future.done() and not self._loop.is_closed():
            self._future.set_result(None)

    def has_fired(self) -> bool:
        return self._future.cancelled()

    def _arm(self, _: object = None) -> None:
        """Also runs after a cancellation that has spared the block's own task."""
        if self._is_active:
            self._future = self._loop.create_future()
            task = asyncio.create_task(self._wait())
            task.add_done_callback(self._arm)

    async def _wait(self) -> None:
        await self._future
