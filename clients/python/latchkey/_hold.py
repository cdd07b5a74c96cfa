"""What a caller holds or receives."""

from __future__ import annotations

import contextlib
import datetime
import functools
import json
import threading
import time
import weakref
from types import TracebackType
from typing import Any, Callable

from ._burst import note_holder, note_release
from ._clock import Instant
from ._completion import Completion
from ._errors import Discard, LatchkeyError, Lost, Refused, Unavailable, Uncertain
from ._http import GRACE, Request, Response, Transport, log, persist
from ._info import parse_data, parse_time, parse_value
from ._process import current_process
from ._promise import Promise
from ._watchdog import watchdog

CATCH_UP_POLL = 0.01  # seconds between two looks at a thread that is reading old lines
VERDICT_ATTEMPTS = 100  # while the agent keeps the hold
VERDICT_PAUSE = 0.25  # seconds between two of them
OVERDUE = "its promise has ended while the machine was suspended, or the clock was set forward"

_entered: dict[Holding, int] = {}  # the thread that has entered each open with block; other threads may leave it
_held: set[Holding] = set()  # those of every Agent that have not ended


class Holding:
    """Something that is held. A thread owns its connection, so it lasts even if the program drops every reference."""

    lost: threading.Event
    """Set when the hold is lost or released, or the agent is silent, before another caller can have it."""
    stopping: threading.Event
    """Set when the hold will end soon: the agent is stopping, or the leader was asked to step down."""

    def __init__(self, transport: Transport, response: Response, first: dict[str, Any], what: str, timeout: float):
        self.lost = threading.Event()
        self.stopping = threading.Event()
        self._transport = transport
        self._receipt: str = first["receipt"]
        self._what = what
        self._timeout = timeout
        self._mutex = threading.Lock()  # protects _end, changes of _promise, the events and their observers
        self._observers: dict[threading.Event, Callable[[], None]] = {}
        self._end = ""  # why it is no longer held
        self._is_canceled = False  # it is a job that was canceled or replaced
        self._finished = False
        self._is_code_running = not isinstance(self, Item)  # a lock needs no with block, but a handler begins after _is_held
        self._closed = threading.Event()  # set when the response has ended
        self._process = current_process()  # a forked child has no thread that reads, and must not end its parent's hold
        self._request = response.request._replace(body=b"")
        self._promise = Promise(transport.skew(response, _written(first)))
        self._last_trip = transport.remeasurer.latest  # only a later one corrects _promise
        self._is_overdue = False  # at the last look, with no line since
        self._extend(first)
        watchdog().add(self._look)
        _held.add(self)
        try:
            threading.Thread(target=self._read, args=(response,), name="latchkey " + what, daemon=True).start()
        except RuntimeError as error:  # the limit on threads
            self._lose(str(error))
            raise

    def check(self) -> None:
        """Raises Lost unless it is still held. Call it before each side effect."""
        if current_process() is not self._process:
            raise Lost(f"{self._what} is held by process {self._process.pid}, not by its forked child")
        self._catch_up()
        if self._end:
            raise self._loss()

    def _loss(self) -> Lost:
        return Lost(f"{self._what} is no longer held: {self._end}")

    def _is_held(self) -> bool:
        """If it returns True, the caller begins the handler."""
        try:
            self.check()
        except Lost:
            return False
        with self._mutex:
            self._is_code_running = not self._end
            return self._is_code_running

    def _observe(self, on_stopping: Callable[[], None], on_lost: Callable[[], None]) -> None:
        """Calls each function once, in any thread, when its event is or has been set. The functions must not block."""
        with self._mutex:
            self._observers = {self.stopping: on_stopping, self.lost: on_lost}
            for event in (self.stopping, self.lost):
                if event.is_set():
                    self._set(event)

    def _set(self, event: threading.Event) -> None:
        """The caller holds the mutex."""
        event.set()
        observer = self._observers.pop(event, None)
        if observer:
            observer()

    def _catch_up(self) -> None:
        """Returns when the hold is promised or lost. After a call that kept the GIL, unread lines may extend the promise."""
        for _ in range(round(GRACE / CATCH_UP_POLL)):  # not by the clock, because another thread may keep the GIL again
            if not self._promise.has_ended(Instant.now()) or self.lost.wait(CATCH_UP_POLL):
                return
        self._lose(self._stop_cause or "the agent has not confirmed it in time")

    def _extend(self, line: dict[str, Any]) -> None:
        with self._mutex:
            now = Instant.now()
            self._promise.extend(_written(line), line["valid_ms"] / 1000, now)
            self._is_overdue = False
            self._next_line: float = self._promise.next_line(now)
            if "paused" in line:
                self._next_line = max(self._next_line, now.monotonic + GRACE)
            self._stop_cause: str = line.get("stopping", "")  # why the promises will end
            if self._stop_cause:
                self._set(self.stopping)

    def _look(self, now: Instant) -> str | None:
        """Keeps the skew current, and ends a promise that only the wall clock shows to have ended. It returns a warning.

        The reading thread gets the time between two looks to find a newer line. Its own timeout judges the monotonic clock.
        """
        deadline = self._promise.deadline
        if now.monotonic >= deadline.monotonic:
            return None
        if now.wall < deadline.wall:
            self._follow_clock(now)
            return None
        with self._mutex:
            was_overdue = self._is_overdue
            self._is_overdue = self._promise.deadline is deadline
            has_ended = was_overdue and self._is_overdue
        return self._lose_with_warning(self._stop_cause or OVERDUE) if has_ended else None

    def _follow_clock(self, now: Instant) -> None:
        remeasurer = self._transport.remeasurer
        latest = remeasurer.latest
        if latest and latest is not self._last_trip:
            self._last_trip = latest
            with self._mutex:
                self._promise.correct(latest)
        if self._promise.needs_round_trip(now):
            remeasurer.request(lambda: self._transport.request_time(self._request), now)

    def _lose(self, cause: str) -> bool:
        """Returns whether it was held until now."""
        with self._mutex:
            return self._lose_under_mutex(cause)

    def _lose_under_mutex(self, cause: str) -> bool:
        held = not self._end
        self._end = self._end or cause
        _held.discard(self)
        watchdog().discard(self._look)
        self._set(self.lost)
        return held

    def _lose_with_warning(self, cause: str) -> str | None:
        """Is _lose, and returns what to log, because code that hangs never reaches the call that raises Lost."""
        with self._mutex:
            was_code_running = self._is_code_running  # first, because the loss makes the code end
            was_held = self._lose_under_mutex(cause)
        if not was_held or not was_code_running:
            return None
        return f"{self._what} was lost while its code is still running: {cause}"

    def _report_loss(self, cause: str) -> None:
        warning = self._lose_with_warning(cause)
        if warning:
            log.warning("latchkey: %s", warning)

    def _read(self, response: Response) -> None:
        try:
            while (line := json.loads(response.line(self._next_line - time.monotonic())))["event"] == "held":
                if self._finished:  # if the agent has not had that request, the end of the connection replaces it
                    response.close()
                    return
                self._extend(line)
            self._is_canceled = line.get("canceled", False)
            self._report_loss(line.get("cause", line["event"]))
            response.rest()
        except Exception as error:
            self._report_loss(self._stop_cause or str(error))
            response.close()
        finally:
            self._closed.set()

    def _finish(self, route: str, params: dict[str, str | None] | None = None, body: bytes = b"") -> None:
        """Ends the hold, and returns once that is stored. It raises Lost if the hold had ended, or Uncertain."""
        if current_process() is not self._process:
            return
        request = Request(route, self._receipt, params or {}, body)
        self._is_code_running = False
        self._catch_up()
        held = self._lose("it was released")
        try:
            if not held:
                self._abandon(route)
                self.check()
            self._send(request)
        except Unavailable as error:
            raise Uncertain(f"{route} {self._what}: {error}") from error
        finally:
            self._finished = True

    def _send(self, request: Request) -> None:
        """Repeats a verdict while the agent keeps the hold, and then for GRACE."""
        end = time.monotonic() + self._timeout

        def attempt() -> None:
            self._transport.open(request, max(end - time.monotonic(), GRACE)).rest()

        for _ in range(VERDICT_ATTEMPTS):  # not by the clock, because another thread may keep the GIL
            with contextlib.suppress(Unavailable, Uncertain):
                return attempt()
            if self._closed.wait(VERDICT_PAUSE):
                break
        persist(f"{request.route} {self._what}", attempt, deadline=time.monotonic() + GRACE, despite=(Unavailable, Uncertain))

    def _abandon(self, route: str) -> None:
        """Spares the next holder the rest of the promise. A handler that was told of a loss may have stopped halfway."""
        route = "release" if route == "release" or self.stopping.is_set() else "fail"
        with contextlib.suppress(LatchkeyError):
            self._transport.open(Request(route, self._receipt, body=self._end.encode()), GRACE).rest()


class Hold:
    """A lock or leadership. It has at most one with block, and leaving that releases it.

    Call Agent.lock or Agent.lead for each block. Entering a Hold a second time raises Refused, or Lost if it has ended.
    """

    token: int
    """The fencing token, which is larger than that of every earlier holder."""
    lost: threading.Event
    """Set when the hold is lost or released, or the agent is silent, before another caller can have it."""
    stopping: threading.Event
    """Set when the hold will end soon: the agent is stopping, or the leader was asked to step down."""

    def __init__(self, transport: Transport, response: Response, first: dict[str, Any], what: str, timeout: float):
        self.token = first["token"]
        self._holding = Holding(transport, response, first, what, timeout)  # its thread does not keep this object alive
        self.lost = self._holding.lost
        self.stopping = self._holding.stopping
        self._entry = threading.Lock()  # taken by the first with block, and never released
        weakref.finalize(self, _report_dropped, self._holding).atexit = False

    def check(self) -> None:
        """Raises Lost unless it is still held. Call it before each side effect.

        After the process was paused, it blocks for at most 2 s, until the hold is confirmed or lost.
        """
        self._holding.check()

    def release(self) -> None:
        """Returns once the release is stored. It raises Lost if the hold ended early. A second call does nothing."""
        _entered.pop(self._holding, None)
        note_release(self._holding)
        if not self._holding._finished:
            self._holding._finish("release")

    def __enter__(self) -> Hold:
        is_first = self._entry.acquire(blocking=False)
        if not is_first:  # it must not release, even after a loss: the first block may still run
            self.check()
            raise Refused(f"{self._holding._what} is already in a with block, and a Hold can be entered only once; "
                          "call agent.lock or agent.lead for each block")
        try:
            self.check()
        except Lost:
            self.release()
            raise
        note_entry(self._holding)
        note_holder(self._holding, threading.current_thread())
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            self.release()
        except LatchkeyError as failure:
            if error is None:
                raise
            if not isinstance(error, Lost):  # the block's own exception wins
                log.warning("latchkey: %s", failure)


def _written(line: dict[str, Any]) -> float:
    """Returns the Unix time at which the agent wrote a line, by the agent's clock."""
    return float(line["until"] - line["valid_ms"]) / 1000


def holds_anything() -> bool:
    """Returns whether this process has a job, message, lock or leadership."""
    return bool(_held)


def note_entry(holding: Holding) -> None:
    """Records for check_reentry that this thread has entered a block. Hold.release removes the record."""
    _entered[holding] = threading.get_ident()


def check_reentry(transport: Transport, what: str) -> None:
    """Reports a wait for a hold whose with block this thread has entered, and raises Refused if the wait cannot succeed."""
    caller = (current_process(), threading.get_ident(), transport.url, what)
    if caller not in [(h._process, thread, h._transport.url, h._what) for h, thread in _entered.copy().items()]:
        return
    import asyncio  # it is slow to load, and few programs get here
    try:
        asyncio.get_running_loop()
    except RuntimeError:  # a thread pool may enter a block in one thread, and leave it in another
        log.warning("latchkey: this thread waits for %s inside its own with block; it is not reentrant", what)
    else:
        raise Refused(f"{what} is held in this event loop, which a wait would block; use AsyncAgent")


def _report_dropped(holding: Holding) -> None:
    """Does not release the hold, because a program may rely on it without a reference."""
    if holding._process is current_process() and not holding.lost.is_set():
        log.warning("latchkey: %s was dropped without a release, and stays held until this process exits; "
                    "use a with block, and with asyncio use AsyncAgent", holding._what)


class Item:
    """A job or message."""

    def __init__(self, fields: dict[str, Any]) -> None:
        self.id: str = fields["id"]
        """The job's id or the message's offset."""
        self.uid: str = fields["uid"]
        """Names this job or message and no other, in every delivery. Use it as an idempotency key."""
        self.key: str | None = fields.get("key") or fields.get("group")
        """The message's key or the job's group. It is not the job's unique key."""
        self.tenant: str | None = fields.get("tenant")
        """Whose job it is. A message has none."""
        self.headers: dict[str, str] = fields.get("headers", {})
        self.data: bytes = parse_data(fields)
        self._time: str = fields["time"]

    @functools.cached_property
    def value(self) -> Any:
        """The data, decoded as JSON. It raises Discard if they are not JSON."""
        try:
            return parse_value(self.data)
        except ValueError as error:
            raise Discard(f"the data of {self.id} are not JSON: {error}") from error

    @property
    def time(self) -> datetime.datetime:
        """When it was enqueued or published."""
        return parse_time(self._time)


class Message(Item):
    """A message of a subscription."""

    def __init__(self, fields: dict[str, Any], position: str) -> None:
        super().__init__(fields)
        self.position = position
        """A subscription with after=position continues behind this message."""


class Delivery(Item, Holding):
    """A job or a group's message, which is held while its handler runs."""

    def __init__(self, transport: Transport, response: Response, first: dict[str, Any], what: str, timeout: float):
        Item.__init__(self, first)
        self.attempt: int = first["attempt"]
        """Counts from 1."""
        self.last_error: str | None = first.get("last_error")
        self._completion = Completion(is_job=response.request.route == "take")
        Holding.__init__(self, transport, response, first, f"{self.id} of {what}", timeout)

    def set_result(self, value: object) -> None:
        """Sets the job's result, as JSON of at most 1 MiB. It is stored with the completion, if the job has keep_result."""
        self.check()
        self._completion.set_result(value)

    def repeat(self, *, delay: float | None = None, at: datetime.datetime | None = None, key: str | None = None) -> None:
        """Adds a copy of the job with its completion, which is due after delay or at a time. A second call replaces the first.

        If the handler raises, or the job is canceled or replaced, there is no copy. The copy has a new id, and the job's value
        and options, except until. key gives the copy another unique key. A job with until="start" needs it, or becomes a dead
        letter. If another job has the copy's key, that job continues the series instead. The job's data and its result may
        have 1 MiB together.
        """
        self.check()
        self._completion.repeat(delay, at, key)

    def _complete(self) -> None:
        self._finish("complete", self._completion.params(), self._completion.result)

    def _send(self, request: Request) -> None:
        """Fails the attempt if a result or a copy is refused. The worker then continues."""
        try:
            super()._send(request)
        except Refused as error:
            if request.route != "complete" or not request.params:
                raise
            reason = f"the completion was refused, so the attempt has failed: {error}"
            super()._send(Request("fail", self._receipt, body=reason.encode()))
            raise Lost(f"{self._what}: {reason}") from error

    def __copy__(self) -> Delivery:
        """A copy asks the original whether it is held, because the reading thread updates only that."""
        copied = object.__new__(type(self))
        vars(copied).update(vars(self), check=self.check)
        return copied
