"""Round trips for the agent's time during holds. The Node client has the same rule."""

from __future__ import annotations

import logging
import math
import threading
import time
from typing import Callable

from ._clock import PROMPT, Instant, RoundTrip
from ._errors import Refused
from ._process import Process, current_process

PAUSE = 1.0  # seconds between two round trips, unless the wall clock has gained meanwhile

log = logging.getLogger("latchkey")


class QueryDropped(Refused):
    """A request for the agent's time has started another hold."""


class Remeasurer:
    """Makes one round trip at a time for all holds of an Agent, in the background. Only the watchdog calls request."""

    def __init__(self) -> None:
        self.latest: RoundTrip | None = None  # the last successful one
        self._busy_in: Process | None = None  # a forked child does not have the thread
        self._pause_end = -math.inf  # a monotonic time
        self._offset = 0.0  # at the start of the last round trip
        self._is_failing = False
        self._is_disabled = False

    def request(self, measure: Callable[[], RoundTrip], now: Instant) -> None:
        """Starts a round trip if one is due."""
        is_due = now.monotonic >= self._pause_end or now.offset() - self._offset > PROMPT
        if not is_due or self._is_disabled or self._busy_in is current_process():
            return
        self._busy_in = current_process()
        self._offset = now.offset()
        try:
            threading.Thread(target=self._run, args=(measure,), name="latchkey clock", daemon=True).start()
        except RuntimeError:  # the limit on threads
            self._pause()

    def _run(self, measure: Callable[[], RoundTrip]) -> None:
        try:
            self.latest = measure()
            self._is_failing = False
        except Exception as error:
            self._is_disabled = isinstance(error, QueryDropped)  # each repetition could cost a job an attempt
            if not self._is_failing:
                log.warning("latchkey: read the agent's clock again: %s; holds may end early", error)
            self._is_failing = True
        finally:
            self._pause()

    def _pause(self) -> None:
        self._pause_end = time.monotonic() + PAUSE
        self._busy_in = None
