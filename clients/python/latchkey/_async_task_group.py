"""Keeping a task's count of cancellations right on Python 3.11 and 3.12.

When a child fails, a TaskGroup cancels its parent task. If the parent already waits at the end of the group, these versions
never take that cancellation back. Afterwards nothing distinguishes it from a cancellation from outside: that one can be
pending in a child task, or be caught and raised later, so neither the count nor the exception shows it.

So while a task has an open block, an attribute of that task shadows its cancel method. The attribute passes every call on,
and takes back only that one cancellation, as Python 3.13 does. A call that it does not see or recognize stays counted.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from types import FrameType
from typing import Any

from ._async_cancel import uncancel

_GROUPS_LEAVE_COUNT_RAISED = (3, 11) <= sys.version_info < (3, 13)


class _Cancel:
    """Stands in for the cancel method of one task."""

    def __init__(self, task: asyncio.Task[object]) -> None:
        self.blocks = 0  # those that are open, which may end in any order
        self._task = task
        self._cancel = task.cancel

    def __call__(self, *args: Any, **kwargs: Any) -> bool:
        is_canceled = self._cancel(*args, **kwargs)
        if is_canceled and _is_exiting_group(sys._getframe().f_back):
            uncancel(self._task)  # only lowers the count: the group still receives the cancellation
        return is_canceled


def _is_exiting_group(caller: FrameType | None) -> bool:
    """Returns whether the caller is a TaskGroup that cancels its parent after the group's body has ended."""
    if caller is None:
        return False
    if caller.f_globals.get("__name__") != "asyncio.taskgroups" or caller.f_code.co_name != "_on_task_done":
        return False
    return getattr(caller.f_locals.get("self"), "_exiting", False)


def watch_task_groups(task: asyncio.Task[object]) -> None:
    """Corrects the task's count until each call has had its unwatch_task_groups."""
    if not _GROUPS_LEAVE_COUNT_RAISED:
        return
    is_method = getattr(task.cancel, "__self__", None) is task  # and not our attribute, or another library's
    if is_method:
        with contextlib.suppress(AttributeError):  # a task factory's class may refuse attributes
            setattr(task, "cancel", _Cancel(task))
    if isinstance(task.cancel, _Cancel):
        task.cancel.blocks += 1


def unwatch_task_groups(task: asyncio.Task[object]) -> None:
    if isinstance(task.cancel, _Cancel):
        task.cancel.blocks -= 1
        if not task.cancel.blocks:
            delattr(task, "cancel")
