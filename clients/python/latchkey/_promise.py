"""When the promise of a hold ends. The Node client has the same rule.

The monotonic clock stops while the machine is suspended, and the wall clock can be set back. Either would lengthen a
promise. So a hold has a skew and a deadline for each clock, and its promise ends at the first deadline.

1. A promise counts from when its line was written, which may be long before it is read.
2. A line was written before it was read, and not before the previous line. The skews follow these two limits.
3. Otherwise only a round trip raises a skew, to the least that it allows. So a late line stays late, and a slow or failed
   round trip changes nothing.
4. A hold requests a round trip if its lines keep looking old, or if the wall clock has gained on the monotonic clock.
5. A round trip does not revive a promise that has ended. It raises the monotonic skew only from the first line that was
   written after it, because the agent's clock may have been set back since an earlier line.
"""

from __future__ import annotations

import math

from ._clock import PROMPT, Instant, RoundTrip, Skew

MARGIN = 0.2  # seconds by which a holder is told before the agent's promise ends
OLD_TIME_MAX = 1.0  # seconds for which every line may look old. A process that catches up reads its old lines faster


class Promise:
    """The latest promise of one hold. Calls of extend and correct must not overlap."""

    def __init__(self, skew: Skew) -> None:
        self.deadline = Instant(-math.inf, -math.inf)
        self._skew = skew
        self._written = Instant(-math.inf, -math.inf)  # when the last line was written
        self._old_since = math.inf  # the monotonic time from which every line has looked old
        self._stays_old = False
        self._pending: RoundTrip | None = None  # the first one that no line has followed yet

    def has_ended(self, now: Instant) -> bool:
        return now.wall >= self.deadline.wall or now.monotonic >= self.deadline.monotonic

    def next_line(self, now: Instant) -> float:
        """Returns the monotonic time at which the next line is due. A wall deadline that is still to come may move."""
        return now.monotonic if self.has_ended(now) else self.deadline.monotonic

    def extend(self, written: float, valid: float, now: Instant) -> None:
        """Takes the promise of a line that was read at now. written is by the agent's clock."""
        if self._pending and written + self._skew.monotonic >= self._pending.received.monotonic:
            self._skew = self._skew._replace(monotonic=max(self._skew.monotonic, self._pending.proven_skew().monotonic))
            self._pending = None

        wall = min(max(written + self._skew.wall, self._written.wall), now.wall)
        monotonic = min(max(written + self._skew.monotonic, self._written.monotonic), now.monotonic)
        self._written = Instant(wall, monotonic)
        self._skew = self._written.minus(written)
        self.deadline = Instant(wall + valid - MARGIN, monotonic + valid - MARGIN)

        looks_old = max(now.wall - wall, now.monotonic - monotonic) > PROMPT
        self._old_since = min(self._old_since, now.monotonic) if looks_old else math.inf
        self._stays_old = now.monotonic - self._old_since >= OLD_TIME_MAX

    def needs_round_trip(self, now: Instant) -> bool:
        wall_gain = now.offset() - (self._skew.wall - self._skew.monotonic)
        return self._stays_old or wall_gain > PROMPT

    def correct(self, trip: RoundTrip) -> None:
        """Raises the wall skew to what a round trip has proved. extend raises the monotonic skew."""
        gain = max(trip.proven_skew().wall - self._skew.wall, 0)
        self.deadline = self.deadline._replace(wall=self.deadline.wall + gain)
        self._skew = self._skew._replace(wall=self._skew.wall + gain)
        self._pending = self._pending or trip
        self._old_since = math.inf
        self._stays_old = False
