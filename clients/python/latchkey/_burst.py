"""Ending a deadlock in a burst of nested locks.

The first locks of a burst can fill the agent, which then refuses every holder's second lock. A lock without wait fails if:

1. Its own task or thread holds a lock.
2. The agent has refused it as busy for timeout, with no other outcome in between.
3. The process has gained or released no lock in that time.

A task or thread also holds the locks of the context that it has inherited, until those end, because a block may be awaiting its
child task. Such locks do not count while a sibling holds a lock inside all of them, because the sibling's release makes room.
A handler inherits no locks. The Node client has the same rule.
"""

from __future__ import annotations

import contextlib
import contextvars
import math
import time
import weakref
from typing import TYPE_CHECKING, Callable, Iterator

from ._errors import Busy
from ._process import current_process

if TYPE_CHECKING:
    from ._hold import Hold, Holding

# The references are weak, because a Holding keeps its Agent's connections open.
_own: contextvars.ContextVar[tuple[weakref.ref[Holding], ...]] = contextvars.ContextVar("latchkey locks", default=())
# The locks of every Agent, without leaderships and jobs. Each has the locks that its caller held when it was granted.
_unreleased: weakref.WeakKeyDictionary[Holding, frozenset[Holding]] = weakref.WeakKeyDictionary()
_last_progress = -math.inf  # when this process last gained or released a lock


class Deadlock(Exception):
    """Ends the attempts at a lock. It is not Unavailable, which persist would repeat."""


def watch(attempt: Callable[[], Hold], timeout: float) -> Callable[[], Hold]:
    """Returns an attempt at a lock that records its grant, and raises Deadlock by the rule above."""
    busy_since = math.inf

    def watched() -> Hold:
        nonlocal busy_since
        try:
            hold = attempt()
        except Busy as error:
            now = time.monotonic()
            busy_since = min(busy_since, now)
            stalled = now - max(busy_since, _last_progress)
            if stalled >= timeout and _is_nested():
                raise Deadlock(f"{error}; the caller holds another lock, and this process has gained or released none for "
                               f"timeout={timeout}; start fewer at once, or raise the agent's --max-requests") from error
            raise
        except Exception:
            busy_since = math.inf
            raise
        _note_progress()
        _unreleased[hold._holding] = frozenset(_own_locks())
        note_holder(hold._holding)
        return hold

    return watched


def note_holder(holding: Holding) -> None:
    """Records that the calling task or thread holds a lock. It ignores a leadership."""
    if holding in _unreleased:
        locks = {*_own_locks(), holding}
        _own.set(tuple(map(weakref.ref, locks)))


def note_release(holding: Holding) -> None:
    """Records the first release of a lock. It ignores a leadership."""
    if _unreleased.pop(holding, None) is not None:
        _note_progress()


@contextlib.contextmanager
def without_locks() -> Iterator[None]:
    """Hides the caller's locks from a worker's handlers."""
    outer = _own.get()
    _own.set(())
    try:
        yield
    finally:
        _own.set(outer + _own.get())


def _note_progress() -> None:
    global _last_progress
    _last_progress = time.monotonic()


def _is_nested() -> bool:
    """Returns whether the calling task or thread holds locks, and no sibling holds a lock inside all of them."""
    own = frozenset(_own_locks())
    unreleased = (reference() for reference in _unreleased.keyrefs())  # a copy, because other threads change it
    others = (h for h in unreleased if h is not None and h not in own)
    return bool(own) and not any(own <= _unreleased.get(other, frozenset()) for other in others)


def _own_locks() -> list[Holding]:
    """Returns the locks that the calling task or thread still holds."""
    process = current_process()
    holdings = (reference() for reference in _own.get())
    return [h for h in holdings if h is not None and h._process is process and not h.lost.is_set()]
