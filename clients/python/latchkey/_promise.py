"""The pings of a stream, and the promise that their pongs give. The rule is invariant 4 of docs/internals/stream.md."""

from __future__ import annotations

import math
import time
from typing import NamedTuple, Protocol

PING_INTERVAL = 1.0
PROMISE_MARGIN = 0.4  # seconds by which a promise ends early
END_MARGIN = 0.2  # the same for a hold's own end
RENEWAL_TIME = 0.2  # seconds of run time in which a pong can still renew a promise that has ended
CLOCK_GAP = 0.1  # seconds by which the wall clock must be ahead of the monotonic clock to suggest a suspension

UNCONFIRMED = "the agent has not confirmed it in time"
SUSPENDED = "its promise has ended while the machine was suspended, or the clock was set forward"


class Instant(NamedTuple):
    """A time by two clocks. The monotonic one stops while the machine is suspended, and the wall clock can be set back."""

    monotonic: float
    wall: float

    @staticmethod
    def now() -> Instant:
        return Instant(time.monotonic(), time.time())

    def plus(self, seconds: float) -> Instant:
        return Instant(self.monotonic + seconds, self.wall + seconds)

    def is_before(self, other: Instant) -> bool:
        return self.monotonic < other.monotonic and self.wall < other.wall

    def is_ahead(self) -> bool:
        return time.monotonic() < self.monotonic and time.time() < self.wall


PAST = Instant(-math.inf, -math.inf)
NEVER = Instant(math.inf, math.inf)


class Promised(Protocol):
    ends: Instant

    def expire(self, cause: str) -> None: ...


class Promise:
    """Any thread may read deadline. The stream's thread does the rest."""

    def __init__(self) -> None:
        self.deadline = PAST
        self.holds: set[Promised] = set()
        self.ping: Instant | None = None  # when the ping that is in flight was sent
        self.answered = PAST  # when the last answered ping was sent
        self._interval = PING_INTERVAL
        self._lapsed_at = math.inf  # the run time at which the holds were first seen without a promise

    def renew(self, milliseconds: float, *, is_pong: bool) -> None:
        if is_pong and self.ping:
            self.answered = self.ping
            self.ping = None
        self.deadline = self.answered.plus(milliseconds / 1000 - PROMISE_MARGIN)
        self._interval = min(milliseconds / 4000 or PING_INTERVAL, PING_INTERVAL)

    def end_of(self, milliseconds: float) -> Instant:
        """Returns the time for the field ends."""
        return self.answered.plus(milliseconds / 1000 - END_MARGIN)

    def tick(self, now: Instant, run_time: float) -> bool:
        """Ends the holds whose time is over. If it returns True, the caller sends a ping."""
        has_lapsed = bool(self.holds) and not now.is_before(self.deadline)
        self._lapsed_at = min(self._lapsed_at, run_time) if has_lapsed else math.inf
        is_over = run_time - self._lapsed_at >= RENEWAL_TIME
        cause = SUSPENDED if now.monotonic + CLOCK_GAP < self.deadline.monotonic else UNCONFIRMED
        for hold in list(self.holds):
            if is_over:
                hold.expire(cause)
            elif hold.ends is not NEVER and not now.is_before(hold.ends):
                hold.expire("it has reached its timeout")
        if self.ping or not has_lapsed and now.is_before(self.answered.plus(self._interval)):
            return False
        self.ping = now
        return True
