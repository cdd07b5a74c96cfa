"""The state of a hold, such as a lock or a job, which Agent and AsyncAgent show in their own ways.

    waiting ─► held ─┬───────────► verdict ─► ended
                     └─► lost ───────┘

The verdict comes when the holder's code has stopped. It goes by the grant's receipt if the stream has broken.
"""

from __future__ import annotations

import math
import sys
import time
from typing import Any, NoReturn

from ._cached import cached
from ._errors import Broken, Lost, Unavailable, Uncertain
from ._hold_requests import Requests
from ._inbox import Inbox
from ._link import GRACE, TIMEOUT, Link
from ._promise import NEVER, UNCONFIRMED
from ._requests import text
from ._stream import Call
from ._verdict import LEAVE, RELEASE, Verdict
from ._window import Action, Notice

CONFIRM_POLL = 0.01  # seconds between two looks at a promise that has ended
RECEIPT_TIME = 5.0  # seconds for which a verdict is repeated by its receipt; GRACE after a loss

_held: set[Grant] = set()  # those of every Agent that are neither lost nor finished
entered: dict[Grant, int] = {}  # the thread that has entered each block whose hold has no verdict yet


def holds_anything() -> bool:
    """Returns whether this process has a hold of any kind."""
    return bool(_held)


class Grant(Call):
    """The stream keeps it, so it lasts even if the program drops every reference. The holder calls the methods up to withdraw."""

    is_brief = False
    receipt = ""
    token = 0
    ends = NEVER
    cause = ""  # why it was lost
    stop_cause = ""  # why it will end soon
    is_canceled = False  # it is a job that was canceled or replaced
    is_broken = False  # it is a party whose barrier is broken
    has_requests = False
    is_running = False  # the holder's code has begun and not ended
    verdict: Verdict | None = None
    on_loss: Action | None = None
    origin: Grant | None = None  # the job or message that a batch is created for
    _parting = RELEASE  # the verdict of release
    _is_decided = False  # the stream's thread has taken the verdict
    _is_reported_orphan = False

    def __init__(self, link: Link, what: str, fields: str, inbox: Inbox, timeout: float = TIMEOUT) -> None:
        super().__init__(fields, inbox)
        self.link = link
        self.timeout = timeout  # the Agent's
        self.what = what
        self._observers: list[Action] = []

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"{self.what} stays with its process, and cannot be pickled")

    @cached
    def requests(self) -> Requests:
        self.has_requests = True
        return Requests(self)

    def is_over(self) -> bool:
        return bool(self.cause or self.verdict)

    def is_stopping(self) -> bool:
        return bool(self.stop_cause)

    def observe(self, observer: Action) -> None:
        """Calls observer now, and in any thread when is_over or is_stopping may have changed. It must not block."""
        self._observers.append(observer)
        observer()

    def confirm(self) -> bool:
        """Returns whether it is held. After a pause of the process, it waits for the pong that decides that."""
        for _ in range(round(GRACE / CONFIRM_POLL)):  # not by the clock, because another thread may keep the GIL again
            is_promised = self.stream.promise.deadline.is_ahead() and (self.ends is NEVER or self.ends.is_ahead())
            if self.is_over():  # read last, because a loss precedes the pong that does not cover it
                return False
            if is_promised:
                return True
            time.sleep(CONFIRM_POLL)
        self.expire(UNCONFIRMED)
        return False

    def check(self) -> None:
        if self.is_inherited():
            raise Lost(f"{self.what} is held by process {self.process.pid}, not by its forked child")
        if not self.confirm():
            raise self.loss()

    def loss(self) -> Lost:
        kind = Broken if self.is_broken else Lost
        error = kind(f"{self.what} is no longer held: {self.cause or 'it was released'}")
        self.attribute(error)
        return error

    def attribute(self, error: Lost) -> None:
        """Notes whose loss an error is, so that it fails no other job of a work_many."""
        error._what = (self.origin or self).what

    def finish(self, verdict: Verdict) -> None:
        """Gives the verdict without waiting. The first one counts, and a repetition completes an interrupted call."""
        if self.is_inherited():
            return
        if self.cause and verdict is not RELEASE:  # code that was told of a loss may have stopped halfway
            verdict = self._verdict_after_loss()
        self.verdict = self.verdict or verdict
        self.on_loss = None
        entered.pop(self, None)
        self._leave()
        if sys.is_finalizing():  # the stream's thread no longer runs
            self._is_decided = True
            self._send_by_receipt()
        else:
            self._post_verdict()

    def _verdict_after_loss(self) -> Verdict:
        return RELEASE

    def _post_verdict(self) -> None:
        self.stream.post(self._decide)

    def note_exit(self, error: BaseException | None) -> None:
        """Is called before the release that ends a with block."""

    def release(self) -> None:
        """Is finish for the hold of a block, whose holder learns from released whether the promise has lasted."""
        if not self.is_inherited():
            self.is_running = False
            self.confirm()
            self.delay_exit()
            self._part()

    def _part(self) -> None:
        self.finish(self._parting)

    async def released(self) -> None:
        """Returns once the release is stored. It raises Lost if the hold had ended, or Uncertain."""
        outcome = await self.inbox.get()
        self.await_idle_thread()
        if self.cause:
            raise self.loss()
        if isinstance(outcome, (Unavailable, Uncertain)):
            raise Uncertain(f"{self._parting.route} {self.what}: {outcome}") from outcome
        if isinstance(outcome, Exception):
            raise outcome

    def withdraw(self) -> None:
        super().withdraw()
        if self.receipt and not self._is_decided:
            self.finish(RELEASE)

    def receive(self, notice: Notice) -> None:
        event = notice["event"]
        if "ends" in notice:
            self.ends = self.stream.promise.end_of(notice["ends"])
        self.is_canceled = notice.get("canceled", self.is_canceled)
        self.is_broken = notice.get("broken", self.is_broken)
        if event == "held":
            self._hold(notice)
        elif event == "stopping":
            self.stop_cause = notice.get("cause") or "the agent has asked it to stop"
            self._notify()
        elif event == "lost":
            self.lose(notice.get("cause") or "the agent has ended it")
        else:
            super().receive(notice)

    def _hold(self, notice: Notice) -> None:
        self.expiry = math.inf
        self.stream.promise.holds.add(self)
        _held.add(self)
        self.token = notice.get("token", 0)
        self.receipt = notice["receipt"]
        if self.is_withdrawn:
            self.finish(RELEASE)
        else:
            self.inbox.put((self, notice.get("item")))

    def expire(self, cause: str) -> None:
        self.lose(self.stop_cause or cause)

    def lose(self, cause: str) -> None:
        if not self.receipt or self.is_over():
            return
        if self.is_running and not self.is_canceled:  # code that hangs never reaches the call that raises Lost
            self.stream.warnings.append(f"{self.what} was lost while its code is still running: {cause}")
        self.cause = cause
        on_loss = self.on_loss
        if on_loss:
            on_loss()
        self._leave()

    def _leave(self) -> None:
        self.stream.promise.holds.discard(self)
        _held.discard(self)
        self._notify()

    def _notify(self) -> None:
        for observer in self._observers:
            observer()

    def cancel(self) -> None:
        if not self.receipt:
            super().cancel()

    def sweep(self) -> None:
        super().sweep()
        if self.verdict or self._is_reported_orphan or not self.inbox.is_orphaned():
            return
        self._is_reported_orphan = True
        if self.is_running:  # a thread may still do its work
            self.stream.warnings.append(f"{self.what} stays held until this process exits, because its event loop was closed; "
                                        "cancel and await the loop's tasks first, as asyncio.run does")
        else:
            self.withdraw()

    def _decide(self) -> None:
        if self._is_decided or self.is_ended:
            return
        self._is_decided = True
        if self.stream.error:
            self._send_by_receipt()
        else:
            self._send()

    def _send(self) -> None:
        if self.cause:  # otherwise the agent decides when to give up
            self.expiry = self.stream.run_time + GRACE
        self.stream.window.add(self.n, self._verdict_fields)

    def _verdict_fields(self) -> str:
        assert self.verdict
        return f'"do":"{self.verdict.route}"{self.verdict.part}'

    def _send_by_receipt(self) -> None:
        fields = f'{self._verdict_fields()},"name":{text("receipt", self.receipt)}'
        self.link.submit(_ByReceipt(self, fields, time.monotonic() + (GRACE if self.cause else RECEIPT_TIME)))

    def break_off(self, error: Exception) -> None:
        if not self.receipt:
            self.end(error)
        elif self._is_decided:
            self._send_by_receipt()
        else:
            self.expire(str(error))

    def report(self, outcome: Any) -> None:
        self.is_broken = self.is_broken or isinstance(outcome, Broken)
        self.lose(str(outcome) if isinstance(outcome, Exception) else "the agent has ended it")
        super().report(outcome)


class _ByReceipt(Call):
    """One attempt at the verdict of a grant whose stream has broken."""

    _has_response = False

    def __init__(self, grant: Grant, fields: str, deadline: float) -> None:
        patience = math.inf if grant.verdict is LEAVE else max(deadline - time.monotonic(), GRACE)
        super().__init__(fields, grant.inbox, patience)
        self._grant = grant
        self._deadline = deadline

    def receive(self, notice: Notice) -> None:
        self._has_response = True
        super().receive(notice)

    def report(self, outcome: Any) -> None:
        may_succeed_later = isinstance(outcome, Unavailable) or isinstance(outcome, Uncertain) and not self._has_response
        if may_succeed_later and time.monotonic() < self._deadline:
            self.stream.repetitions.append(_ByReceipt(self._grant, self.fields, self._deadline))
        else:
            self._grant.end(outcome)
