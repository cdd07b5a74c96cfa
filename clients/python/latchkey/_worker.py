"""What work and consume do besides running handlers: ordering deliveries through any outage, and giving their verdicts.

A Worker has at most one order that delivers. When that one is over, the worker orders its free slots again. Each delivery
that is still open then adds its slot to the new order at its verdict.
"""

from __future__ import annotations

import functools
import math
import queue
import time
from typing import Any

from ._drain import mark_children
from ._errors import Discard, Lost, Retry, Uncertain, from_problem
from ._grant import Grant
from ._inbox import TRANSIENT, Backoff, Inbox, Stop, log
from ._link import GRACE, Link
from ._process import current_process
from ._requests import Params, order, query, text
from ._stream import Call
from ._verdict import COMPLETE, RELEASE, Verdict, failure_by
from ._window import Notice

CONCURRENCY_MAX = 4096  # the agent's limit, checked here before that many threads start
START_TIME = 10.0  # seconds after which a delivery that has not started goes back
HEALTHY_TIME = 30.0  # seconds after which an order without deliveries shows that an outage has ended


class GiveBack(Exception):
    """Stands for a handler that was canceled with its worker: the work goes back without counting an attempt."""


class Worker:
    """One caller at a time may use next, and then close. Any thread may use the rest."""

    def __init__(self, link: Link, name: str, params: Params, concurrency: int, inbox: Inbox) -> None:
        if not isinstance(concurrency, int):
            raise TypeError(f"concurrency={concurrency!r} must be an int")
        if not 1 <= concurrency <= CONCURRENCY_MAX:
            raise ValueError(f"concurrency={concurrency!r} must be at least 1 and at most {CONCURRENCY_MAX}")
        self.concurrency = concurrency
        self.link = link
        self.is_queue = "group" not in params
        self.what = f"{'queue' if self.is_queue else 'topic'} {name!r}"
        self.stop = inbox.stop = Stop(inbox.stop)
        self.inbox = inbox  # has deliveries, and functions for next to call
        self.unsettled: set[Call] = set()  # what close waits for
        self._fields = f'{order("work", name, params)},"concurrency":{concurrency:d}'
        self._free = concurrency  # the slots that no delivery of an earlier order has
        self._order: _Order | None = None
        self._backoff = Backoff(self.what)
        self._process = current_process()
        mark_children()

    def is_inherited(self) -> bool:
        return self._process is not current_process()

    async def next(self) -> tuple[Handout, Notice]:
        """Returns a delivery that has not started, and its item. It raises Stopped, or the agent's refusal."""
        while True:
            pause = math.inf if self._order or not self._free else self._backoff.resume - time.monotonic()
            if pause <= 0 and not self.stop.is_set():
                self._order = _Order(self, self._fields, self._free)
                self.link.submit(self._order)
                continue
            item = await self.inbox.get(pause)
            if isinstance(item, tuple):
                return item[0], item[1]
            if item:
                item()

    def start(self, handout: Handout) -> bool:
        """If it returns True, the order start is on the socket, and the caller calls the handler at once."""
        if not self.stop.is_set() and handout.start():
            return True
        self.conclude(handout, GiveBack())
        return False

    def conclude(self, handout: Handout, error: BaseException | None) -> None:
        """Gives the verdict for a handler that has returned or raised."""
        handout.is_running = False
        if self.stop.is_set():
            self.withdraw()  # first, or the free slot would get another delivery
        if error is None:
            handout.finish(handout.completion())
        elif isinstance(error, (GiveBack, KeyboardInterrupt)):
            handout.finish(RELEASE)
        else:
            has_stopped_as_told = handout.is_canceled and isinstance(error, Lost)
            if isinstance(error, Exception) and not has_stopped_as_told:
                trace = None if isinstance(error, (Discard, Lost, Retry)) else error
                log.warning("latchkey: attempt %d at %s failed: %r", handout.attempt, handout.what, error, exc_info=trace)
            handout.finish(failure_by(error))
        if handout.cause and not handout.is_canceled:
            _warn(str(handout.loss()))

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

    def _replace(self, ended: _Order, busy: int, error: object) -> None:
        self._order = None
        self._free -= busy
        if self.stop.is_set() or not isinstance(error, Exception):
            return
        if not isinstance(error, TRANSIENT):
            raise error
        if ended.has_delivered or time.monotonic() - ended.made >= HEALTHY_TIME:
            self._backoff.reset()
        self._backoff.note(error)

    def _add_slot(self) -> None:
        self._free += 1
        if self._order:
            self._order.slots += 1
            self._order.post(self._order.offer_slots)


class _Order(Call):
    is_brief = False
    has_delivered = False
    is_over = False  # it delivers no more
    is_stored = False  # all of its verdicts have taken effect or have been reported
    _is_released = False

    def __init__(self, worker: Worker, fields: str, slots: int) -> None:
        super().__init__(fields, worker.inbox)
        self.worker = worker
        self.slots = slots  # only the worker changes it
        self.made = time.monotonic()
        self.unstarted: dict[Handout, float] = {}  # with their arrivals; the thread that removes one starts or releases it
        self._offered = 0
        self._open: set[Handout] = set()  # those without a verdict

    def begin(self) -> None:
        self.worker.unsettled.add(self)
        super().begin()

    def take_fields(self) -> str:
        self._offered = self.slots
        return super().take_fields() and f'{self.fields},"slots":{self._offered}'

    def offer_slots(self) -> None:
        more = self.slots - self._offered
        if more and self.is_sent and not self.is_over:
            self._offered += more
            self.stream.window.add(self.n, lambda: f'"do":"more","slots":{more}')

    def receive(self, notice: Notice) -> None:
        if notice["event"] == "held":
            self._deliver(notice)
        elif notice["event"] == "stopping":
            self._stop(from_problem(notice["body"]))
        elif notice["event"] == "done" and notice["n"] == self.n:
            self.is_stored = True
            super().receive(notice)
        elif notice["event"] == "done" and not notice.get("canceled"):  # a verdict has not taken effect
            self.inbox.put(functools.partial(_warn, notice["body"]["detail"]))

    def _deliver(self, notice: Notice) -> None:
        if self.is_over:
            self.stream.window.add(notice["n"], lambda: '"do":"release"')
            return
        self.has_delivered = True
        handout = Handout(self, notice)
        self._open.add(handout)
        self.unstarted[handout] = time.monotonic()
        self.stream.calls[handout.n] = handout
        handout.receive(notice)

    def free_slot(self, handout: Handout) -> None:
        self._open.discard(handout)
        if self.is_over:
            self.inbox.put(self.worker._add_slot)

    def cancel(self) -> None:
        self._stop(None)
        if not self._is_released:
            self._is_released = True
            super().cancel()
        for handout in self._open:
            handout.release_unless_started()

    def sweep(self) -> None:
        if time.monotonic() - min(self.unstarted.copy().values(), default=math.inf) >= START_TIME:
            self.cancel()  # the worker orders again when it runs
        if self.is_over and not self.has_delivered:  # there is no verdict to wait for
            self.expiry = min(self.expiry, self.stream.run_time + GRACE)
        if not self.is_withdrawn and self.inbox.is_orphaned():
            self.withdraw()
        super().sweep()

    def _stop(self, error: object) -> None:
        if not self.is_over:
            self.is_over = True
            self.inbox.put(functools.partial(self.worker._replace, self, len(self._open), error))

    def report(self, outcome: Any) -> None:
        self._stop(outcome if isinstance(outcome, Exception) else Uncertain("the agent has ended the deliveries"))
        _settle(self.worker, self)


class Handout(Grant):
    """The grant of a job or a group's message. The stream forgets it when an ack covers its verdict."""

    is_sent = True
    result = ""  # as JSON
    repeat: Params = {}

    def __init__(self, source: _Order, notice: Notice) -> None:
        worker = source.worker
        super().__init__(worker.link, f"{notice['item']['id']} of {worker.what}", "", worker.inbox)
        self.n = notice["n"]
        self.stream = source.stream
        self.attempt: int = notice["item"]["attempt"]
        self.is_job = worker.is_queue
        self._order = source
        self._written: queue.SimpleQueue[None] = queue.SimpleQueue()

    def start(self) -> bool:
        if self.confirm() and self._claim():
            self.stream.post(self._queue_start)
            self._written.get()
            self.is_running = self.confirm()
        return self.is_running

    def release_unless_started(self) -> None:
        if self._claim():
            self.finish(RELEASE)

    def _claim(self) -> bool:
        return self._order.unstarted.pop(self, None) is not None

    def _post_verdict(self) -> None:
        """Leaves a completion to the next delivery's start, if there is one."""
        self._claim()
        self.stream.post(self._decide, wakes=self.verdict is not COMPLETE or not self._order.unstarted)

    def completion(self) -> Verdict:
        if self.result:
            return Verdict("complete", f'{query({**self.repeat, "result": "body"})},"data":{text("result", self.result)}')
        return Verdict("complete", query(self.repeat)) if self.repeat else COMPLETE

    def _queue_start(self) -> None:
        if self.is_over():
            self._note_written()
        else:
            self.stream.window.urgent.append(f'{{"do":"start","n":{self.n}}}')
            self.stream.after_write.append(self._note_written)

    def _note_written(self) -> None:
        self._written.put(None)

    def lose(self, cause: str) -> None:
        super().lose(cause)
        self._note_written()  # the socket may be full
        self.release_unless_started()

    def _decide(self) -> None:
        if not self._is_decided:
            self._order.free_slot(self)
        super()._decide()

    def _send(self) -> None:
        self.stream.window.add(self.n, self._verdict_fields, lambda: self.stream.calls.pop(self.n))

    def break_off(self, error: Exception) -> None:
        if not self._is_decided or not self._order.is_stored:
            self._order.worker.unsettled.add(self)
            self.delay_exit()
            super().break_off(error)

    def report(self, outcome: Any) -> None:
        if isinstance(outcome, Exception) and not self.cause and not self.is_canceled:
            self.inbox.put(functools.partial(_warn, f"{self.what}: {outcome}"))
        _settle(self._order.worker, self)


def _settle(worker: Worker, call: Call) -> None:
    worker.unsettled.discard(call)
    worker.inbox.put(False)  # wakes close


def _warn(problem: str) -> None:
    log.warning("latchkey: %s; it may be delivered again", problem)
