"""Collecting the jobs for one call of work_many's handler."""

from __future__ import annotations

import collections
import functools
import math
import time

from ._base import BaseAgent
from ._errors import seconds
from ._handout import Handout
from ._inbox import Flag, Stopped
from ._requests import integer
from ._window import Notice
from ._worker import CONCURRENCY_MAX, GiveBack, new_worker


class Collector:
    """One caller at a time may collect. As in Go, a job counts as started while it is collected."""

    def __init__(
        self, agent: BaseAgent, queue: str, size: int, wait: float, concurrency: int, stop: Flag | None, ttl: float | None,
        timeout: float | None,
    ) -> None:
        self._size = integer("size", size)
        self.concurrency = integer("concurrency", concurrency)
        if size < 1 or concurrency < 1 or size * concurrency > CONCURRENCY_MAX:
            raise ValueError(f"size={size} and concurrency={concurrency} must be at least 1, and their product at most "
                             f"{CONCURRENCY_MAX}")
        self._wait = seconds("wait", wait)
        self._changed: collections.deque[Handout] = collections.deque()  # those that are lost or stopping
        self.worker = new_worker(agent, queue, {}, size * concurrency, stop, ttl, timeout)

    async def collect(self, collected: dict[Handout, Notice]) -> None:
        """Fills collected with announced deliveries, which the caller gives back if this raises. A stop ends it early."""
        deadline = math.inf
        while len(collected) < self._size:
            try:
                arrival = await self.worker.poll(deadline - time.monotonic())
            except Stopped:
                if collected:
                    return
                raise
            if arrival:
                handout, item = arrival
                collected[handout] = item
                handout.is_collected = True
                if self.worker.announce(handout):
                    deadline = min(deadline, self._deadline_of(handout))
                    handout.observe(functools.partial(self._note_change, handout))
                else:
                    del collected[handout]
            if self._review(collected):
                deadline = -math.inf  # it still takes the jobs that have arrived
            if not collected:
                deadline = math.inf
            elif arrival is None and time.monotonic() >= deadline:
                return

    def _deadline_of(self, handout: Handout) -> float:
        """Leaves the handler half of the job's time."""
        return handout.arrived + min(self._wait, handout.time_limit() / 2)

    def _note_change(self, handout: Handout) -> None:
        if (handout.cause or handout.is_stopping()) and not handout.is_running and not handout.verdict:
            self._changed.append(handout)
            self.worker.inbox.put(False)

    def _review(self, collected: dict[Handout, Notice]) -> bool:
        """Leaves out the jobs that are lost, and returns whether the others must be handled now."""
        is_urgent = False
        while self._changed:
            handout = self._changed.popleft()
            if handout not in collected:
                continue
            if handout.cause:
                self.worker.conclude([handout], GiveBack())
                del collected[handout]
            else:
                is_urgent = True
        return is_urgent or bool(collected) and next(iter(collected)).order.is_over
