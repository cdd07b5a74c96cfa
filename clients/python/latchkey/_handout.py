"""The order that delivers to a Worker, and the grants of its deliveries."""

from __future__ import annotations

import functools
import queue
import time
from typing import TYPE_CHECKING, Any

from ._errors import Uncertain, from_problem
from ._grant import Grant
from ._inbox import log
from ._link import GRACE
from ._requests import Params, query, text
from ._stream import Call
from ._verdict import COMPLETE, RELEASE, Verdict, failure
from ._window import Notice

if TYPE_CHECKING:
    from ._worker import Worker

START_TIME = 10.0  # seconds after which a delivery that has not started goes back
START_SHARE = 0.25  # the same as a share of its time limit, which runs meanwhile and would count an attempt


class WorkOrder(Call):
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
        self.unstarted: dict[Handout, bool] = {}  # the thread that removes one starts or releases it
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
            self.inbox.put(functools.partial(warn, notice["body"]["detail"]))

    def _deliver(self, notice: Notice) -> None:
        if self.is_over:
            self.stream.window.add(notice["n"], lambda: '"do":"release"')
            return
        self.has_delivered = True
        handout = Handout(self, notice)
        self._open.add(handout)
        self.unstarted[handout] = True
        self.stream.calls[handout.n] = handout
        handout.receive(notice)

    def free_slot(self, handout: Handout) -> None:
        self._open.discard(handout)
        if self.is_over:
            self.inbox.put(self.worker.add_slot)

    def cancel(self) -> None:
        self._stop(None)
        if not self._is_released:
            self._is_released = True
            super().cancel()
        for handout in self._open:
            handout.release_unless_started()

    def sweep(self) -> None:
        if any(handout.is_overdue() for handout in self.unstarted.copy()):
            self.cancel()  # the worker orders again when it runs
        if self.is_over and not self.has_delivered:  # there is no verdict to wait for
            self.expiry = min(self.expiry, self.stream.run_time + GRACE)
        if not self.is_withdrawn and self.inbox.is_orphaned():
            self.withdraw()
        super().sweep()

    def _stop(self, error: object) -> None:
        if not self.is_over:
            self.is_over = True
            self.inbox.put(functools.partial(self.worker.replace, self, len(self._open), error))

    def report(self, outcome: Any) -> None:
        self._stop(outcome if isinstance(outcome, Exception) else Uncertain("the agent has ended the deliveries"))
        _settle(self.worker, self)


class Handout(Grant):
    """The grant of a job or a group's message. The stream forgets it when an ack covers its verdict."""

    is_sent = True
    is_collected = False  # by work_many
    result = ""  # as JSON
    repeat: Params = {}
    own_error: Exception | None = None  # takes the place of the handler's outcome
    _progress = ""  # as JSON
    _is_progress_queued = False

    def __init__(self, source: WorkOrder, notice: Notice) -> None:
        worker = source.worker
        super().__init__(worker.link, f"{notice['item']['id']} of {worker.what}", "", worker.inbox, worker.timeout)
        self.n = notice["n"]
        self.stream = source.stream
        self.attempt: int = notice["item"]["attempt"]
        self.arrived: float = time.monotonic()
        self.is_job = worker.is_queue
        self.order = source
        self._written: queue.SimpleQueue[None] = queue.SimpleQueue()

    def time_limit(self) -> float:
        """Returns the seconds from its arrival to its end."""
        return self.ends.monotonic - self.arrived

    def is_overdue(self) -> bool:
        """Returns whether it has waited too long for its start."""
        return time.monotonic() - self.arrived >= min(START_TIME, START_SHARE * self.time_limit())

    def announce(self) -> bool:
        """Sends the order start without waiting, unless the delivery has gone back."""
        if not self.confirm() or not self._claim():
            return False
        self.stream.write_now(self._queue_start)
        return True

    def start(self) -> bool:
        """Follows announce. If it returns True, the order start is on the socket, and the caller calls the handler at once."""
        self._written.get()
        self.is_running = self.confirm()
        return self.is_running

    def set_progress(self, progress: str) -> None:
        """Queues at most one order, which takes the last value when it is written. The verdict queues behind it."""
        self._progress = progress
        if not self._is_progress_queued and not self.cause:
            self._is_progress_queued = True
            self.stream.post(lambda: self.stream.window.add(self.n, self._progress_fields), wakes=False)

    def _progress_fields(self) -> str:
        self._is_progress_queued = False  # first, so that a newer value is either read here or queued
        return f'"do":"progress","data":{text("progress", self._progress)}'

    def release_unless_started(self) -> None:
        if self._claim():
            self.finish(RELEASE)

    def _claim(self) -> bool:
        return self.order.unstarted.pop(self, False)

    def _verdict_after_loss(self) -> Verdict:
        return RELEASE if self.stop_cause else failure(self.cause)

    def _post_verdict(self) -> None:
        """Leaves a completion to the next delivery's start, if there is one."""
        self._claim()
        self.stream.post(self._decide, wakes=self.verdict is not COMPLETE or not self.order.unstarted)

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
            self.order.free_slot(self)
        super()._decide()

    def _send(self) -> None:
        self.stream.window.add(self.n, self._verdict_fields, lambda: self.stream.calls.pop(self.n))

    def break_off(self, error: Exception) -> None:
        if not self._is_decided or not self.order.is_stored:
            self.order.worker.unsettled.add(self)
            self.delay_exit()
            super().break_off(error)

    def report(self, outcome: Any) -> None:
        if isinstance(outcome, Exception) and not self.cause and not self.is_canceled:
            self.inbox.put(functools.partial(warn, f"{self.what}: {outcome}"))
        _settle(self.order.worker, self)


def _settle(worker: Worker, call: Call) -> None:
    worker.unsettled.discard(call)
    worker.inbox.put(False)  # wakes close


def warn(problem: str) -> None:
    log.warning("latchkey: %s; it may be delivered again", problem)
