"""The difference between this machine's clock and the agent's. The Node client has the same rule.

A line that looks old was either read late or dated by another clock. Only a round trip shows which: the agent has read
its clock between the request and the response.

1. The estimate starts at 0, and stays until a round trip contradicts it. So one shared clock is compared exactly.
2. It then becomes the least that the round trip allows, which can only shorten a promise. An agent that gives its time
   only in seconds can lengthen the promise of a late line by up to a second.
3. A request that has waited is too long a round trip. If its first line does not fit a verified estimate, the client
   requests the agent's time. If that fails, the promise counts from the request.
"""

from __future__ import annotations

from typing import Callable, NamedTuple

ROUNDING = 0.002  # seconds by which a time that the agent gives in milliseconds can be wrong
PROMPT = 0.2  # seconds within which a round trip verifies the estimate
AGE_MAX = 0.5  # seconds that a first line may look old and still fit the estimate
MEASUREMENTS_MAX = 3


class RoundTrip(NamedTuple):
    """Three Unix times. sent and received are from this machine's clock."""

    sent: float
    agent_time: float
    received: float
    resolution: float = ROUNDING  # of agent_time, which is rounded down

    def is_prompt(self) -> bool:
        return 0 <= self.received - self.sent <= PROMPT

    def least_skew(self) -> float:
        return self.sent - self.agent_time

    def greatest_skew(self) -> float:
        return self.received - self.agent_time

    def allows(self, skew: float) -> bool:
        return self.least_skew() - self.resolution <= skew <= self.greatest_skew() + ROUNDING


class Clock:
    """Estimates the skew: this clock minus the agent's. Threads may share it."""

    def __init__(self) -> None:
        self._skew = 0.0
        self._is_verified = False

    def skew(self, first_line: RoundTrip, measure: Callable[[], RoundTrip]) -> float:
        """Returns the skew for a new hold. measure requests the agent's time, and its error is raised."""
        if first_line.is_prompt():
            self._verify(first_line)
        elif not self._fits(first_line):
            self._measure(measure)
        self._skew = min(self._skew, first_line.greatest_skew() + ROUNDING)
        return self._skew

    def _fits(self, first_line: RoundTrip) -> bool:
        age = first_line.greatest_skew() - self._skew
        return self._is_verified and -PROMPT <= age <= AGE_MAX

    def _measure(self, measure: Callable[[], RoundTrip]) -> None:
        """Repeats a slow round trip that has changed the estimate, because it would shorten promises."""
        for _ in range(MEASUREMENTS_MAX):
            trip = measure()
            is_final = trip.is_prompt() or trip.allows(self._skew)
            self._verify(trip)
            if is_final:
                return

    def _verify(self, trip: RoundTrip) -> None:
        if not trip.allows(self._skew):
            self._skew = trip.least_skew()
        self._is_verified = True
