"""A stream to the agent, and the calls on it. docs/internals/stream.md has the protocol.

One thread owns the socket and the calls' state. Other threads only post actions to it, which takes no lock. So a signal
handler may raise or call the client anywhere, and a blocked event loop keeps its holds. While that thread waits for the
socket, a thread that runs no signal handlers may take its place for one write; see Stream.write_now.

Timeouts count run time, which leaves out the periods in which the process was paused or another thread kept the GIL.
"""

from __future__ import annotations

import collections
import contextlib
import copy
import functools
import itertools
import math
import selectors
import socket
import sys
import threading
import time
from typing import Any, Callable

from ._endpoint import SILENCE, Endpoint
from ._errors import LatchkeyError, Unavailable, Uncertain, from_problem
from ._inbox import Inbox, log, runs_signal_handlers
from ._poller import Poller
from ._process import current_process
from ._promise import PAST, Instant, Promise
from ._websocket import CLOSE, WebSocket
from ._window import Action, Notice, Window

TICK = 0.05  # seconds between two looks at the promise
SWEEP = 0.25  # seconds between two looks at all calls
IDLE_MAX = 60.0  # seconds after which a stream without calls closes
YOUNG = 1.0  # seconds for which a new stream is not replaced
JOIN_TIME = 1.0  # seconds; the thread may get another call meanwhile
READS_MAX = 64  # in one turn


class Call:
    """An order, and what the agent says about it. Its outcome goes to the inbox: the body of done, or an exception.

    Any thread may call the methods up to post. The others run in the stream's thread.
    """

    is_brief = True  # it ends without a further act of its caller
    n = 0
    stream: Stream
    home: Stream | None = None  # the stream that it takes while that works, even if retired
    expiry = math.inf  # a run time
    is_sent = False
    is_withdrawn = False
    is_ended = False

    def __init__(self, fields: str, inbox: Inbox, patience: float = math.inf) -> None:
        self.fields = fields
        self.inbox = inbox
        self.patience = patience
        self.process = current_process()

    def is_inherited(self) -> bool:
        """Returns whether this is a forked child, which does not have the stream."""
        return self.process is not current_process()

    def withdraw(self) -> None:
        self.is_withdrawn = True
        if self.n:  # or else the stream sees the flag
            self.delay_exit()
            self.post(self.cancel)

    def delay_exit(self) -> None:
        """Makes the program's exit wait briefly for the call's end."""
        self.process.unfinished.add(self)
        if self.is_ended:
            self.process.unfinished.discard(self)

    def await_idle_thread(self) -> None:
        """Returns when a thread that must not outlast its calls has ended, unless it has other calls."""
        thread = self.stream.brief_thread if self.n else None
        if thread and not self.stream.calls:
            thread.join(JOIN_TIME)

    def post(self, action: Action) -> None:
        """Has the stream's thread run action, if the call is still open then."""
        if self.n and not self.is_inherited():
            stream = self.stream
            stream.post(lambda: stream.calls.get(self.n) is self and action())

    def begin(self) -> None:
        self.stream.window.add(self.n, self.take_fields)

    def take_fields(self) -> str:
        self.is_sent = not self.is_ended
        return self.fields if self.is_sent else ""

    def receive(self, notice: Notice) -> None:
        if notice["event"] == "done":
            body = notice.get("body") or {}
            self.end(from_problem(body) if notice["status"] >= 400 else body)

    def cancel(self) -> None:
        if self.is_sent:
            self.stream.window.add(self.n, lambda: '"do":"release"')
        else:
            self.end(Unavailable("the agent has not taken the request in time"))

    def sweep(self) -> None:
        if self.stream.run_time >= self.expiry:
            self.cancel()
            if not self.is_ended:
                self.end(Uncertain("no response from the agent in time"))

    def break_off(self, error: Exception) -> None:
        """Is called if the connection breaks after the order was sent."""
        self.end(error)

    def end(self, outcome: Any) -> None:
        if self.n and self.stream.calls.get(self.n) is self:
            del self.stream.calls[self.n]
        self.is_ended = True
        self.process.unfinished.discard(self)
        self.report(outcome)

    def report(self, outcome: Any) -> None:
        self.inbox.put(outcome)


class Stream:
    """Any thread may call submit and post. resubmit puts a call on the current stream, which this is until on_retire."""

    def __init__(self, endpoint: Endpoint, resubmit: Callable[[Call], None], on_retire: Callable[[Stream], None]) -> None:
        self.calls: dict[int, Call] = {}
        self.lanes: dict[str, Any] = {}  # see _lane.py
        self.window = Window()
        self.promise = Promise()
        self.run_time = 0.0
        self.is_retired = False  # it closes after its last call
        self.brief_thread: threading.Thread | None = None  # its thread, if the last caller waits for the end of that
        self.error: LatchkeyError | None = None  # why it has ended
        self.after_write: list[Action] = []  # run when the socket has taken every message, or never will
        self.alarms: dict[Action, float] = {}  # each runs by its monotonic time, while the connection lasts
        self.repetitions: list[Call] = []  # resubmitted after a pause
        self.warnings: list[str] = []
        self._endpoint = endpoint
        self._resubmit = resubmit
        self._on_retire = on_retire
        self._process = current_process()
        self._numbers = itertools.count(1)
        self._actions: collections.deque[Action] = collections.deque()
        self._poller: Poller | None = None
        self._lent: WebSocket | None = None  # set while the stream's thread waits for the socket
        self._loan = threading.Lock()  # held by the thread that has borrowed the socket
        self._loan_failure: Exception | None = None
        self._is_closed = False  # the thread that posts an action runs it
        self._opened = self._ticked = self._used = time.monotonic()
        self._swept = self._heard = 0.0  # run times

    def submit(self, call: Call) -> None:
        self.post(functools.partial(self.open, call))

    def post(self, action: Action, *, wakes: bool = True) -> None:
        """Has the stream's thread run action. Without a wake-up, that can take a tick."""
        self._actions.append(action)
        poller = self._poller
        if self._is_closed:
            self._run_actions()
        elif poller and wakes:
            poller.wake()

    def write_now(self, action: Action) -> None:
        """Is post, but runs the actions and the write here if it can. That saves two switches between threads."""
        if runs_signal_handlers() or not self._loan.acquire(blocking=False):
            self.post(action)
            return
        is_written = False
        try:
            self.post(action, wakes=False)
            is_written = self._write_on_loan()
        except Exception as failure:
            self._loan_failure = failure
        except BaseException:  # orders may be lost, or half written
            self._loan_failure = ConnectionError("a write was interrupted")
            raise
        finally:
            self._loan.release()
            if not is_written:
                self.post(_nothing)

    def _write_on_loan(self) -> bool:
        """Returns whether nothing is left for the stream's thread to do."""
        websocket = self._lent
        if not websocket or self._loan_failure or self._is_tick_due():
            return False
        self._run_actions()
        self._write(websocket)
        return not (websocket.unsent or self.alarms or self.warnings)

    def _wait_and_lend(self, poller: Poller, websocket: WebSocket) -> bool:
        """Returns whether the socket is ready."""
        events = selectors.EVENT_READ | (selectors.EVENT_WRITE if websocket.unsent else 0)
        due = min([self._ticked + TICK, *self.alarms.values()])
        self._lent = websocket
        try:
            is_ready = poller.wait(websocket.socket, events, due - time.monotonic())
        finally:
            self._lent = None
            if self._process is current_process():  # a forked child does not have the borrower
                with self._loan:
                    pass
        if self._loan_failure:
            raise self._loan_failure
        return is_ready

    def open(self, call: Call) -> None:
        if self._is_closed:
            self._resubmit(call)
            return
        if self.error:
            self._pass_on(call, self.error)
            return
        call.stream = self
        call.n = next(self._numbers)
        call.expiry = self.run_time + call.patience
        self.calls[call.n] = call
        if call.is_withdrawn:
            call.cancel()
        else:
            call.begin()

    def run(self) -> None:
        """Is the stream's thread."""
        error: LatchkeyError = Unavailable("the stream to the agent has ended")
        try:
            poller = self._poller = Poller(self._actions)
            websocket = self._endpoint.open(functools.partial(self._await_socket, poller))
            with websocket.socket:
                self._serve(poller, websocket)
        except LatchkeyError as refusal:
            error = refusal
        except Exception as failure:
            error = Unavailable(f"no response from the agent: {failure!r}")
        finally:
            if self._process is current_process():
                self._close(error)
            elif not self.is_retired:  # threading has forgotten this greenlet, and would print an error at its end
                threading.Event().wait()

    def _await_socket(self, poller: Poller, sock: socket.socket, event: int, patience: float) -> None:
        expiry = self.run_time + patience
        while not poller.wait(sock, event, TICK):
            self._run_actions()
            self._advance_run_time()
            if self.run_time >= expiry:
                raise TimeoutError("timed out")

    def _serve(self, poller: Poller, websocket: WebSocket) -> None:
        self._tick()
        self._read(websocket, READS_MAX)
        while True:
            self._run_actions()
            self._run_alarms(has_timed_out=poller.has_timed_out)
            self._write(websocket)
            self._log_warnings()
            if self.calls or self.repetitions or self._actions or websocket.unsent:
                self._used = math.inf
                is_ready = self._wait_and_lend(poller, websocket)
            else:
                self._used = min(self._used, time.monotonic())
                left = self._used + IDLE_MAX - time.monotonic()
                if self.is_retired or left <= 0:
                    break
                is_ready = poller.rest(websocket.socket, left)
            if self._is_tick_due():
                self._read(websocket, READS_MAX)  # after a pause, what has arrived comes before any timeout or order
                self._tick()
            elif is_ready:
                self._read(websocket, 1)
        websocket.send(CLOSE, (1000).to_bytes(2, "big"))
        websocket.flush()

    def _run_actions(self) -> None:
        while self._actions:
            try:
                action = self._actions.popleft()
            except IndexError:  # after the close, several threads may be here
                return
            action()

    def _run_alarms(self, *, has_timed_out: bool) -> None:
        """A wait that has timed out makes all of them due, because a test may have frozen the clock or set it back."""
        for action, due in list(self.alarms.items()):
            if has_timed_out or time.monotonic() >= due:
                del self.alarms[action]
                action()

    def _write(self, websocket: WebSocket) -> None:
        for opcode, payload in self.window.pack():
            websocket.send(opcode, payload)
        websocket.flush()
        while self.after_write and not websocket.unsent:
            self.after_write.pop()()

    def _read(self, websocket: WebSocket, reads: int) -> None:
        for _ in range(reads):
            has_read = websocket.read()
            while message := websocket.next_message():
                for notice in self.window.unpack(*message):
                    self._dispatch(notice)
            if not has_read:
                return
            self._heard = self.run_time

    def _dispatch(self, notice: Notice) -> None:
        event = notice.get("event")
        if event == "ack":
            self.window.acknowledge(notice["bytes"])
        elif event == "pong" or event == "promise":
            self.promise.renew(notice.get("valid", 0), is_pong=event == "pong")
        elif event and "n" in notice:
            if notice.get("status") == 503 and time.monotonic() - self._opened >= YOUNG:
                self._retire()
            call = self.calls.get(notice.get("work", notice["n"]))
            if call:
                call.receive(notice)
            elif event == "held":  # its call has timed out
                self.window.add(notice["n"], lambda: '"do":"release"')

    def _is_tick_due(self) -> bool:
        return not 0 <= time.monotonic() - self._ticked < TICK

    def _tick(self) -> None:
        self._advance_run_time()
        if self.promise.ping and self.run_time - self._heard >= SILENCE:
            raise TimeoutError(f"silence for {SILENCE:.0f} s")
        try:
            now = Instant.now()
        except Exception:  # a test's mock of the clock may raise, and the holds need this thread
            return
        if self.promise.tick(now, self.run_time):
            self.window.urgent.append('{"do":"ping"}')
            self._heard = self.run_time

    def _advance_run_time(self) -> None:
        now = time.monotonic()
        self.run_time += min(max(now - self._ticked, 0), 2 * TICK)
        self._ticked = now
        if self.run_time - self._swept >= SWEEP:
            self._swept = self.run_time
            self._repeat()
            for call in list(self.calls.values()):
                if not call.is_ended:
                    call.sweep()

    def _repeat(self) -> None:
        while self.repetitions:
            self._resubmit(self.repetitions.pop())

    def _log_warnings(self) -> None:
        """Uses another thread, because a log handler may block, raise, or call the client."""
        if self.warnings:
            warnings, self.warnings = self.warnings, []
            try:
                threading.Thread(target=_log, args=(warnings,), name="latchkey log", daemon=False).start()
            except RuntimeError:  # the limit on threads
                _log(warnings)

    def _retire(self) -> None:
        self.is_retired = True
        self._on_retire(self)

    def _close(self, error: LatchkeyError) -> None:
        self._retire()
        self.error = error
        self._poller = None
        calls = list(self.calls.values())
        self.calls.clear()
        for call in reversed(calls):  # deliveries come before their order
            if call.is_sent:
                call.break_off(Uncertain(str(error)))
        for call in calls:
            if not call.is_sent:
                call.patience = call.expiry - self.run_time
                self._pass_on(call, error)
        self._actions.extend(self.after_write)
        self._run_actions()
        self._is_closed = True
        self._run_actions()
        self._log_warnings()
        if self.repetitions:
            time.sleep(SWEEP)
            self._repeat()

    def _pass_on(self, call: Call, error: LatchkeyError) -> None:
        """Handles a call that was not sent. If this stream has worked, the next one may work too."""
        if self.promise.answered is PAST or sys.is_finalizing():
            call.stream = self
            call.end(copy.copy(error))
        else:
            self._resubmit(call)


def _nothing() -> None:
    pass


def _log(warnings: list[str]) -> None:
    for warning in warnings:
        with contextlib.suppress(Exception):
            log.warning("latchkey: %s", warning)
