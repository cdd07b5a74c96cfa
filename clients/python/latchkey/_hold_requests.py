"""Requests about a hold: a job's enqueue and progress, and a batch's adds.

1. They go on the hold's own stream, and are repeated only there. Another stream may lead to another agent.
2. The stream's thread runs them, so they need no caller that waits. They end with the hold at the latest.
3. A verdict that commits follows the last of them, and gives way to an error that no caller has heeded.
"""

from __future__ import annotations

import collections
import functools
import math
import sys
import time
from typing import TYPE_CHECKING, Any, Callable, Generator, Iterable

from ._errors import Lost
from ._inbox import Errors, Inbox
from ._process import current_process
from ._stream import Call
from ._window import Notice

if TYPE_CHECKING:
    from ._grant import Grant

RUNNING_MAX = 64  # of one hold; the agent serves no more at once


class Request:
    """Orders that are sent one after another, until one fails. Its result is a field of the last response.

    If it is ordered, it begins when all earlier requests of the hold have ended.
    """

    is_heeded = False  # a caller has had its error
    is_ended = False
    outcome: Any = None
    deadline = math.inf  # until which the first of its orders is repeated

    def __init__(
        self, orders: Iterable[str], new_inbox: type[Inbox], *, despite: Errors, field: str = "", is_ordered: bool = True,
    ) -> None:
        self.orders = collections.deque(orders)
        self.despite = despite
        self.is_ordered = is_ordered
        self._field = field
        self._new_inbox = new_inbox
        self._waiters: list[Inbox] = []
        self._process = current_process()

    def __await__(self) -> Generator[Any, None, Any]:
        """A wait that is canceled leaves the request running."""
        return self._result().__await__()

    async def _result(self) -> Any:
        inbox = self._new_inbox()
        self._waiters.append(inbox)
        if not self.is_ended:
            if self._process is not current_process():
                raise Lost(f"the request belongs to process {self._process.pid}, not to its forked child")
            await inbox.get()
        if isinstance(self.outcome, Exception):
            self.is_heeded = True
            raise self.outcome
        return self.outcome.get(self._field)

    def end(self, outcome: Any) -> None:
        self.outcome = outcome
        self.is_ended = True
        self.orders.clear()
        for inbox in self._waiters.copy():
            inbox.put(False)


class Requests:
    """Those of one hold. Any thread may call start and close. The rest runs in the stream's thread."""

    def __init__(self, grant: Grant) -> None:
        self._grant = grant
        self._waiting: collections.deque[Request] = collections.deque()
        self._running: set[Request] = set()
        self._failed: list[Request] = []
        self._is_closed = False
        self._then: Callable[[Exception | None], None] | None = None

    def start(self, request: Request) -> Request:
        if sys.is_finalizing():  # the stream's thread no longer runs
            raise RuntimeError("the interpreter is shutting down")
        self._grant.stream.post(functools.partial(self._add, request))
        return request

    def close(self, then: Callable[[Exception | None], None]) -> None:
        """Has the stream's thread call then after the last request, with the first error that no caller has heeded."""
        if not self._grant.is_inherited():
            self._grant.stream.post(functools.partial(self._close, then))

    def _add(self, request: Request) -> None:
        if self._is_closed:
            request.end(Lost(f"{self._grant.what} is no longer held: its handler or block has ended"))
        else:
            self._waiting.append(request)
            self._advance()

    def _close(self, then: Callable[[Exception | None], None]) -> None:
        self._is_closed = True
        self._then = then
        self._advance()

    def _advance(self) -> None:
        while self._waiting and len(self._running) < (1 if self._waiting[0].is_ordered else RUNNING_MAX):
            request = self._waiting.popleft()
            self._running.add(request)
            self._send_next(request, {})
        then = self._then
        if then and not self._running:
            self._then = None
            then(next((request.outcome for request in self._failed if not request.is_heeded), None))

    def _send_next(self, request: Request, response: Any) -> None:
        if request.orders:
            request.deadline = time.monotonic() + self._grant.timeout
            self._send(request, is_paused=False)
        else:
            self._end(request, response)

    def _send(self, request: Request, *, is_paused: bool) -> None:
        grant = self._grant
        if grant.is_over() or grant.stream.error:
            self._end(request, _loss(grant))
        else:
            grant.stream.open(_Attempt(grant, request.orders[0], is_paused, functools.partial(self._note, request)))

    def _note(self, request: Request, outcome: Any) -> None:
        if not isinstance(outcome, Exception):
            request.orders.popleft()
            self._send_next(request, outcome)
        elif isinstance(outcome, request.despite) and time.monotonic() < request.deadline:
            self._send(request, is_paused=True)
        else:
            self._end(request, outcome)
        self._advance()

    def _end(self, request: Request, outcome: Any) -> None:
        self._running.discard(request)
        if isinstance(outcome, Lost):  # the agent's refusal can precede the hold's own notice
            self._grant.attribute(outcome)
        if isinstance(outcome, Exception):
            self._failed.append(request)
        request.end(outcome)


class _Attempt(Call):
    """One order of a request. If it is paused, it waits for the stream's next sweep."""

    is_sent = True  # so that it never moves to another stream

    def __init__(self, grant: Grant, fields: str, is_paused: bool, on_end: Callable[[Any], None]) -> None:
        super().__init__(fields, grant.inbox)
        self._grant = grant
        self._is_paused = is_paused
        self._on_end = on_end

    def begin(self) -> None:
        if not self._is_paused:
            super().begin()

    def receive(self, notice: Notice) -> None:
        if notice.get("canceled"):  # this can precede the hold's own notice
            self._grant.is_canceled = True
        super().receive(notice)

    def sweep(self) -> None:
        if self._grant.is_over():
            self.cancel()
            self.end(_loss(self._grant))
        elif self._is_paused:
            self._is_paused = False
            self.begin()

    def break_off(self, error: Exception) -> None:
        self.end(_loss(self._grant))

    def report(self, outcome: Any) -> None:
        self._on_end(outcome)


def _loss(grant: Grant) -> Lost:
    """A stream that breaks tells a request before its hold."""
    if grant.stream.error:
        grant.expire(str(grant.stream.error))
    return grant.loss()
