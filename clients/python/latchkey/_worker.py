"""What work and consume do besides running handlers: ordering deliveries through any outage, and giving their verdicts.

A Worker has at most one order that delivers. When that one is over, the worker orders its free slots again. Each delivery
that is still open then adds its slot to the new order at its verdict.
"""

from __future__ import annotations

import functools
import math
import time
from typing import Literal, Sequence

from ._base import BaseAgent
from ._drain import mark_children
from ._errors import Discard, Lost, Retry
from ._handout import Handout, WorkOrder, warn
from ._inbox import TRANSIENT, Backoff, Flag, Inbox, Stop, log
from ._link import TIMEOUT, Link
from ._process import current_process
from ._requests import Params, integer, order, period
from ._stream import Call
from ._verdict import RELEASE, Verdict, causes_of, failure_by, snooze_by
from ._window import Notice

CONCURRENCY_MAX = 4096  # the agent's limit, checked here before that many threads start
HEALTHY_TIME = 30.0  # seconds after which an order without deliveries shows that an outage has ended

Arrival = tuple[Handout, Notice]  # a delivery and its item


class GiveBack(Exception):
    """Stands for a handler that was canceled with its worker: the work goes back without counting an attempt."""


class Worker:
    """One caller at a time may use next and poll, and then close. Any thread may use the rest."""

    def __init__(self, link: Link, name: str, params: Params, concurrency: int, inbox: Inbox, timeout: float = TIMEOUT) -> None:
        concurrency = integer("concurrency", concurrency)
        if not 1 <= concurrency <= CONCURRENCY_MAX:
            raise ValueError(f"concurrency={concurrency!r} must be at least 1 and at most {CONCURRENCY_MAX}")
        self.concurrency = concurrency
        self.link = link
        self.timeout = timeout  # the Agent's
        self.is_queue = "group" not in params
        kind = "batch set" if "follow-up" in params else "queue" if self.is_queue else "topic"
        self.what = f"{kind} {name!r}"
        self.stop = inbox.stop = Stop(inbox.stop)
        self.inbox = inbox  # has deliveries, and functions for next to call
        self.unsettled: set[Call] = set()  # what close waits for
        self._fields = f'{order("work", name, params)},"concurrency":{concurrency}'
        self._free = concurrency  # the slots that no delivery of an earlier order has
        self._order: WorkOrder | None = None
        self._backoff = Backoff(self.what)
        self._process = current_process()
        mark_children()

    def is_inherited(self) -> bool:
        return self._process is not current_process()

    async def next(self) -> Arrival:
        """Returns a delivery that has not started. It raises Stopped, or the agent's refusal."""
        while not (arrival := await self.poll(math.inf)):
            pass
        return arrival

    async def poll(self, timeout: float) -> Arrival | Literal[False] | None:
        """Is next, but returns False after any other event, and None if there was none in time."""
        pause = math.inf if self._order or not self._free else self._backoff.resume - time.monotonic()
        if pause <= 0 and not self.stop.is_set():
            self._order = WorkOrder(self, self._fields, self._free)
            self.link.submit(self._order)
            return False
        item = await self.inbox.get(min(pause, timeout))
        if item is None:
            return None
        if isinstance(item, tuple):
            return item[0], item[1]
        if item:
            item()
        return False

    def announce(self, handout: Handout) -> bool:
        """Takes a delivery for a handler, or gives it back."""
        if not self.stop.is_set() and handout.announce():
            return True
        self.conclude([handout], GiveBack())
        return False

    def start(self, handout: Handout) -> bool:
        """Follows announce. If it returns True, the caller calls the handler at once."""
        if handout.start():
            return True
        self.conclude([handout], GiveBack())
        return False

    def conclude(self, handouts: Sequence[Handout], error: BaseException | None) -> None:
        """Gives the verdicts for a call of the handler that has returned or raised."""
        if self.stop.is_set():
            self.withdraw()  # first, or a free slot would get another delivery
        spared = _bystanders(handouts, error) if error is not None else set()
        sharing = [handout for handout in handouts if error is not None and handout.own_error is None and handout not in spared]
        verdict = _judge(sharing, error) if sharing and error is not None else None
        for handout in handouts:
            if handout.own_error is not None:
                _finish(handout, _judge([handout], handout.own_error))
            elif handout in spared:
                _finish(handout, RELEASE)
            elif verdict is None and handout.has_requests:
                handout.requests.close(functools.partial(_complete_unless, handout))
            else:
                _finish(handout, verdict or handout.completion())
            if handout.cause and not handout.is_canceled:
                warn(str(handout.loss()))

    def withdraw(self) -> None:
        """Ends the deliveries, and gives back those that have not started."""
        self.stop.set()
        current = self._order
        if current:
            current.withdraw()

    async def close(self, patience: float = math.inf) -> None:
        """Waits until the verdicts are stored, or have failed."""
        self.withdraw()
        self.inbox.stop = None
        deadline = time.monotonic() + patience
        while not self.is_inherited():
            item = await self.inbox.get(deadline - time.monotonic() if self.unsettled else 0)
            if item is None:
                return
            if callable(item):
                item()

    def replace(self, ended: WorkOrder, busy: int, error: object) -> None:
        self._order = None
        self._free -= busy
        if self.stop.is_set() or not isinstance(error, Exception):
            return
        if not isinstance(error, TRANSIENT):
            raise error
        if ended.has_delivered or time.monotonic() - ended.made >= HEALTHY_TIME:
            self._backoff.reset()
        self._backoff.note(error)

    def add_slot(self) -> None:
        self._free += 1
        if self._order:
            self._order.slots += 1
            self._order.post(self._order.offer_slots)


def new_worker(
    agent: BaseAgent, name: str, params: Params, concurrency: int, stop: Flag | None, ttl: float | None, timeout: float | None,
) -> Worker:
    params = {**params, "timeout": period("timeout", timeout)}
    return Worker(agent._link.with_ttl(ttl), name, params, concurrency, agent._inbox(stop), agent._timeout)


def _bystanders(handouts: Sequence[Handout], error: BaseException) -> set[Handout]:
    """Returns the deliveries that are still held, if the handler has ended with the Lost of another one of the call."""
    lost = {cause._what for cause in causes_of(error) if isinstance(cause, Lost)}
    if snooze_by(error) or not any(handout.what in lost for handout in handouts):
        return set()
    return {handout for handout in handouts if handout.what not in lost and not handout.cause}


def _judge(handouts: Sequence[Handout], error: BaseException) -> Verdict:
    """Returns the verdict for deliveries that share an error, and logs a failure once for all of them."""
    if isinstance(error, (GiveBack, KeyboardInterrupt)):
        return RELEASE
    snooze = snooze_by(error)
    if snooze:
        return snooze
    has_stopped_as_told = isinstance(error, Lost) and all(handout.is_canceled for handout in handouts)
    if isinstance(error, Exception) and not has_stopped_as_told:
        first = handouts[0]
        what = first.what if len(handouts) == 1 else f"{first.what} and {len(handouts) - 1} more"
        trace = None if isinstance(error, (Discard, Lost, Retry)) else error
        log.warning("latchkey: attempt %d at %s failed: %r", first.attempt, what, error, exc_info=trace)
    return failure_by(error)


def _finish(handout: Handout, verdict: Verdict) -> None:
    handout.is_running = False
    handout.finish(verdict)


def _complete_unless(handout: Handout, error: Exception | None) -> None:
    """Runs in the stream's thread, after the last request of a handler that has returned."""
    if error and not handout.cause:  # a loss has its own warning
        handout.stream.warnings.append(
            f"attempt {handout.attempt} at {handout.what} failed in a call that its handler did not await: {error!r}")
    _finish(handout, failure_by(error) if error else handout.completion())
