"""Ending a deadlock in a burst of nested locks.

The first locks of a burst can fill the agent, which then refuses every holder's second lock. A lock without wait fails if:

1. Its own task or thread holds a lock.
2. The agent has refused it as busy for timeout, with no other outcome in between.
3. The process has gained or released no lock in that time.

A failed caller releases its locks. That does not help the others that had met the rule by then, or a large burst would take one
timeout for each caller. The Node client has the same rule.
"""

from __future__ import annotations

import math
import time
import weakref
from typing import TYPE_CHECKING, Callable, NamedTuple, Union

from ._errors import Busy
from ._process import current_process

if TYPE_CHECKING:
    import asyncio
    import threading

    from ._hold import Hold, Holding

    Caller = Union[threading.Thread, asyncio.Task[object]]


class Stall(NamedTuple):
    """A monotonic period in which the process has gained or released no lock."""

    start: float
    end: float

    def length_since(self, earliest: float) -> float:
        return self.end - max(self.start, earliest)


# The locks of every Agent, without leaderships and jobs. The references are weak, because a Holding keeps connections open.
_holders: weakref.WeakKeyDictionary[Holding, weakref.ref[Caller]] = weakref.WeakKeyDictionary()
_last_progress = -math.inf  # when this process last gained or released a lock
_last_deadlock = Stall(-math.inf, -math.inf)  # the last stall in which a lock has failed


class Deadlock(Exception):
    """Ends the attempts at a lock. It is not Unavailable, which persist would repeat."""


def watch(attempt: Callable[[], Hold], caller: Caller, timeout: float) -> Callable[[], Hold]:
    """Returns an attempt at a lock that records its grant, and raises Deadlock by the rule above."""
    busy_since = math.inf

    def watched() -> Hold:
        nonlocal busy_since
        try:
            hold = attempt()
        except Busy as error:
            busy_since = min(busy_since, time.monotonic())
            if _is_deadlocked(caller, busy_since, timeout):
                raise Deadlock(f"{error}; the caller holds another lock, and this process has gained or released none for "
                               f"timeout={timeout}; start fewer at once, or raise the agent's --max-requests") from error
            raise
        except Exception:
            busy_since = math.inf
            raise
        _note_progress()
        _holders[hold._holding] = weakref.ref(caller)
        return hold

    return watched


def note_holder(holding: Holding, caller: Caller) -> None:
    """Records that a lock has passed to another thread. It ignores a leadership."""
    if holding in _holders:
        _holders[holding] = weakref.ref(caller)


def note_release(holding: Holding) -> None:
    """Records the first release of a lock. It ignores a leadership."""
    if _holders.pop(holding, None) is not None:
        _note_progress()


def _note_progress() -> None:
    global _last_progress
    _last_progress = time.monotonic()


def _is_deadlocked(caller: Caller, busy_since: float, timeout: float) -> bool:
    """Applies the rule above, and records a stall that meets it."""
    global _last_deadlock
    for stall in (Stall(_last_progress, time.monotonic()), _last_deadlock):
        if stall.length_since(busy_since) >= timeout and _holds_lock(caller):
            _last_deadlock = stall
            return True
    return False


def _holds_lock(caller: Caller) -> bool:
    process = current_process()
    holder = weakref.ref(caller)
    holdings = filter(None, (reference() for reference in _holders.keyrefs()))  # a copy, because other threads change it
    own = (holding for holding in holdings if _holders.get(holding) == holder)
    return any(holding._process is process and not holding.lost.is_set() for holding in own)
