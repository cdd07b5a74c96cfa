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
