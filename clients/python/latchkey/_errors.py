"""The errors that the client raises, and those that a handler raises."""

from __future__ import annotations

import datetime
import math
from typing import TYPE_CHECKING, Any, Sequence

if TYPE_CHECKING:
    from ._batch_status import BatchStatus

SECONDS_MAX = 100 * 365 * 24 * 3600  # the agent and sockets take no duration above 292 years


class LatchkeyError(Exception):
    """The base of the errors that the client raises."""

    ids: Sequence[str] = ()
    """After enqueue_many, the leading jobs that are known to be added. Later ones may be added too, whatever the error."""
    idempotency_key: str | None = None
    """After enqueue_many or Uncertain, the key with which the same call adds only what is missing."""


class Held(LatchkeyError):
    """The wait for a lock, permit, leadership, gate or barrier has ended first. Skip the work, or wait longer."""


class Lost(LatchkeyError):
    """The hold has ended, and another caller may have it. Stop working."""

    _what = ""  # the hold, or the job of a lost batch, as its grant names it


class Broken(Lost):
    """Another party of the barrier has failed or was lost. Stop working."""


class Limited(LatchkeyError):
    """The rate limit had no permits in time. If it leaves a handler, the job or message is snoozed."""

    retry_after: float = 0
    """The seconds until the permits exist."""
    _snooze: float | None = None  # staggered, so that the jobs do not return all at once


class Full(LatchkeyError):
    """The queue or the store is full, and nothing was added. Try again when workers have caught up."""


class Unavailable(LatchkeyError):
    """The agent or the cluster was not reached in time, and nothing was changed. Try again."""


class TLSOutage(Unavailable):
    """An agent that was reached with TLS before now has no TLS, or no trusted certificate."""


class Refused(LatchkeyError):
    """The request is wrong, and repeating it does not help. Correct what the message names."""


class Uncertain(LatchkeyError):
    """The write may have been applied.

    Repeat an enqueue or publish with this idempotency_key, within ten minutes. An enqueue with a key and a cancel have none:
    repeat them unchanged if they are still wanted. A release needs no repetition: the lock is free when its lease ends at
    the latest.
    """


class Gap(LatchkeyError):
    """A subscription may have missed messages. Rebuild what depends on them, then subscribe with after=position."""

    position: str


class Duplicate(LatchkeyError):
    """Another job has the key, and nothing was added. To take its place, pass replace=True."""

    id: str
    """The job that has the key."""


class Exists(LatchkeyError):
    """Another batch has the id, and nothing was added."""


class NotFound(LatchkeyError):
    """Nothing is kept of the job or batch. A job was canceled, or its keep_result was missing or has passed."""


class Dead(LatchkeyError):
    """The job has become a dead letter. The message has its last error."""


class Failed(LatchkeyError):
    """The batch has ended without success."""

    status: BatchStatus


class Pending(LatchkeyError, TimeoutError):
    """The job or batch had not ended when the wait did. It is not canceled, so wait again or cancel it."""


class Discard(Exception):
    """Raised by a handler: the job or message becomes a dead letter at once."""


class Retry(Exception):
    """Raised by a handler: the attempt has failed, and the next one follows after that many seconds."""

    def __init__(self, after: float, reason: str = "") -> None:
        super().__init__(after, reason)
        self.after = seconds("after", after)


class Snooze(Exception):
    """Raised by a handler: the job or message returns after that many seconds, and no attempt has failed."""

    def __init__(self, after: float) -> None:
        super().__init__(after)
        self.after = seconds("after", after)


def seconds(name: str, value: float) -> float:
    """Returns a valid duration of at most 100 years, or raises ValueError."""
    if isinstance(value, datetime.timedelta):
        raise TypeError(f"{name}={value!r} must be a number of seconds; pass its total_seconds()")
    if value is True:  # wait=True would wait for one second
        raise TypeError(f"{name}=True must be a number of seconds")
    try:
        is_valid = 0 <= value < math.inf
    except TypeError:
        raise TypeError(f"{name}={value!r} must be a number of seconds") from None
    if not is_valid:
        raise ValueError(f"{name}={value!r} must be a number of seconds, from 0, and finite")
    return min(value, SECONDS_MAX)


_PROBLEMS: dict[str, type[LatchkeyError]] = {
    "held": Held, "lost": Lost, "queue-full": Full, "store-full": Full, "busy": Unavailable, "unavailable": Unavailable,
    "uncertain": Uncertain, "unknown-receipt": Uncertain, "no-job": NotFound, "no-batch": NotFound,
    "broken": Broken, "duplicate": Duplicate, "exists": Exists, "limited": Limited,
}


def from_problem(problem: dict[str, Any]) -> LatchkeyError:
    """Returns the error for one of the agent's problem documents."""
    name = problem["type"].removeprefix("urn:latchkey:")
    error = _PROBLEMS.get(name, Uncertain if problem["status"] >= 500 else Refused)(problem["detail"])
    if "ids" in problem:
        error.ids = problem["ids"]
    if isinstance(error, Duplicate):
        error.id = problem.get("id", "")
    elif isinstance(error, Limited):
        error.retry_after = problem.get("retry_ms", 0) / 1000
        error._snooze = problem.get("snooze_ms", 0) / 1000
    return error
