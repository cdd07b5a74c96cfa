"""The errors that the client raises, and those that a handler raises."""

from __future__ import annotations

import datetime
import math
from typing import Any

SECONDS_MAX = 100 * 365 * 24 * 3600  # the agent and sockets take no duration above 292 years


class LatchkeyError(Exception):
    """The base of the errors that the client raises."""


class Held(LatchkeyError):
    """Another caller had the lock or leadership when the wait ended. Skip the work, or wait longer."""


class Lost(LatchkeyError):
    """The hold has ended, and another caller may have it. Stop working."""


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

    idempotency_key: str | None = None


class Gap(LatchkeyError):
    """A subscription may have missed messages. Rebuild what depends on them, then subscribe with after=position."""

    position: str


class Duplicate(LatchkeyError):
    """Another job has the key, and nothing was added. To take its place, pass replace=True."""

    id: str
    """The job that has the key."""


class NotFound(LatchkeyError):
    """The job is not in the queue, and no result is kept. It was canceled, or keep_result was missing or has passed."""


class Dead(LatchkeyError):
    """The job has become a dead letter. The message has its last error."""


class Pending(LatchkeyError, TimeoutError):
    """The job had not ended when the wait did. It is not canceled, so wait again or cancel it."""


class Discard(Exception):
    """Raised by a handler: the job or message becomes a dead letter at once."""


class Retry(Exception):
    """Raised by a handler: the attempt has failed, and the next one follows after that many seconds."""

    def __init__(self, after: float, reason: str = "") -> None:
        super().__init__(after, reason)
        self.after = seconds("after", after)


def seconds(name: str, value: float) -> float:
    """Returns a valid duration of at most 100 years, or raises ValueError."""
    if isinstance(value, datetime.timedelta):
        raise TypeError(f"{name}={value!r} must be a number of seconds; pass its total_seconds()")
    if not 0 <= value < math.inf:
        raise ValueError(f"{name}={value!r} must be a number of seconds, from 0, and finite")
    return min(value, SECONDS_MAX)


_PROBLEMS: dict[str, type[LatchkeyError]] = {
    "held": Held, "lost": Lost, "queue-full": Full, "store-full": Full, "busy": Unavailable, "unavailable": Unavailable,
    "uncertain": Uncertain, "unknown-receipt": Uncertain, "no-job": NotFound,
}


def from_problem(problem: dict[str, Any]) -> LatchkeyError:
    """Returns the error for one of the agent's problem documents."""
    name = problem["type"].removeprefix("urn:latchkey:")
    if name == "duplicate":
        duplicate = Duplicate(problem["detail"])
        duplicate.id = problem.get("id", "")
        return duplicate
    return _PROBLEMS.get(name, Uncertain if problem["status"] >= 500 else Refused)(problem["detail"])
