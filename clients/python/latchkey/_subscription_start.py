"""Starting and resuming subscriptions in the background, and making this process's messages wait for those that start.

One thread serves all that wait for an agent. During an outage it tries one at a time, so that their number adds no attempts
and no warnings.
"""

from __future__ import annotations

import collections
import contextlib
import copy
import math
import threading
import time
from typing import Any, Callable

from ._endpoint import SILENCE
from ._errors import Unavailable
from ._inbox import FIRST_PAUSE, STOP_POLL, TRANSIENT, Backoff, Inbox, Stop, run
from ._link import Link
from ._process import Process, current_process
from ._stream import Call
from ._window import Notice

_starting: set[Start] = set()  # those that find a first position
_starters: dict[tuple[Process, Link], _Starter] = {}


class Probe(Call):
    """An order to subscribe, whose outcome is its first position."""

    def __init__(self, fields: str, inbox: Inbox) -> None:
        super().__init__(fields + ',"slots":0', inbox, SILENCE)

    def receive(self, notice: Notice) -> None:
        if notice["event"] == "position":
            self.cancel()
            self.end(notice["position"])
        else:
            super().receive(notice)


class Start:
    """Waits until the agent takes or refuses an order to subscribe, or until stop is set."""

    def __init__(self, link: Link, name: str, fields: str, stop: Stop) -> None:
        self.link = link
        self.name = name
        self.fields = fields
        self.stop = stop
        self.is_pattern = False
        self.is_first = False
        self.is_ended = False
        self.position = ""
        self.error: Exception | None = None
        self._process = current_process()
        self._waiters: set[Inbox] = set()

    def find_position(self, is_pattern: bool) -> None:
        """Begins the search for a first position, for which publish waits."""
        self.is_pattern = is_pattern
        self.is_first = True
        _starting.add(self)
        try:
            _submit(self)
        except BaseException:
            _starting.discard(self)
            raise

    def await_agent(self) -> None:
        """Begins a wait after a failure. It ends without a position when the agent takes any subscription."""
        _submit(self)

    async def wait(self, inbox: Inbox, deadline: float) -> bool:
        """Returns False if the deadline comes first. A forked child lacks the thread, and does not wait."""
        self._waiters.add(inbox)
        try:
            while not self.is_ended and self._process is current_process():
                if await inbox.get(deadline - time.monotonic()) is None:
                    return False
            return True
        finally:
            self._waiters.discard(inbox)

    def end(self, outcome: str | Exception = "") -> None:
        if isinstance(outcome, Exception):
            self.error = outcome
        else:
            self.position = outcome
        self.is_ended = True
        _starting.discard(self)
        for inbox in self._waiters.copy():
            inbox.put(False)


async def wait_for_subscriptions(link: Link, topic: str, new_inbox: Callable[[], Inbox], deadline: float) -> None:
    """Returns when this process's earlier subscriptions would get a new message.

    Another agent may serve another cluster. Only the agent knows which topics match a pattern.
    """
    for start in _starting.copy():
        may_get_it = start.link.endpoint.location == link.endpoint.location and (start.is_pattern or start.name == topic)
        if may_get_it and not await start.wait(new_inbox(), deadline):
            raise Unavailable(f"publish to {topic!r} was not sent, because an earlier subscription of this process has not "
                              "reached the cluster and would miss the message; check the agent, or close that subscription")


def _submit(start: Start) -> None:
    key = (current_process(), start.link)
    starter = _starters.get(key)
    if starter:
        starter.add(start)
    else:
        threading.Thread(target=_serve, args=(key, start), name="latchkey subscribe", daemon=True).start()


def _serve(key: tuple[Process, Link], start: Start) -> None:
    """The thread registers its own starter, so a caller that is interrupted leaves no starter without a thread."""
    new = _Starter(start.link)
    starter = _starters.setdefault(key, new)
    starter.add(start)
    if starter is new:
        try:
            starter.run()
        finally:
            del _starters[key]
            starter.close()


class _SharedProbe(Probe):
    """A probe for all starts with the same fields that have arrived before it. The inbox gets it with its outcome."""

    def __init__(self, starts: list[Start], inbox: Inbox) -> None:
        super().__init__(starts[0].fields, inbox)
        self.starts = starts

    def report(self, outcome: Any) -> None:
        if not isinstance(outcome, (str, Exception)):
            outcome = Unavailable("the agent has ended the subscription")
        self.inbox.put((self, outcome))


class _Starter:
    """Serves the starts of one link until there are none. Any thread may call add, which takes no lock."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._inbox = Inbox()
        self._arrivals: collections.deque[Start] = collections.deque()
        self._is_closed = False
        self._probes: set[_SharedProbe] = set()
        self._failed: list[Start] = []  # they wait for the success of a scout
        self._scout: _SharedProbe | None = None
        self._scout_due = math.inf  # a monotonic time; it is finite while starts have failed and no scout is out
        self._backoff: Backoff | None = None  # of the current outage

    def add(self, start: Start) -> None:
        self._arrivals.append(start)
        self._inbox.put(False)
        if self._is_closed:
            self.close()

    def close(self) -> None:
        """Passes the starts that have arrived too late to the next starter."""
        self._is_closed = True
        for start in self._take_arrivals():
            try:
                _submit(start)
            except RuntimeError as error:  # the limit on threads
                start.end(error)

    def run(self) -> None:
        swept = time.monotonic()
        while self._arrivals or self._probes or self._failed:
            self._admit(self._take_arrivals())
            if time.monotonic() >= self._scout_due:
                self._send_scout()
            item = run(self._inbox.get(min(STOP_POLL, self._scout_due - time.monotonic())))
            if item and item[0] in self._probes:
                self._conclude(*item)
            if not 0 <= time.monotonic() - swept < STOP_POLL:
                swept = time.monotonic()
                self._end_stopped()

    def _take_arrivals(self) -> list[Start]:
        starts = []
        while self._arrivals:
            with contextlib.suppress(IndexError):  # after the close, several threads may be here
                starts.append(self._arrivals.popleft())
        return starts

    def _admit(self, starts: list[Start]) -> None:
        alike = collections.defaultdict(list)
        for start in starts:
            if start.is_first:
                alike[start.fields].append(start)
            else:
                self._failed.append(start)
                self._plan_scout(time.monotonic() + FIRST_PAUSE)
        for group in alike.values():
            self._send(group)

    def _send(self, starts: list[Start]) -> _SharedProbe:
        probe = _SharedProbe(starts, self._inbox)
        self._probes.add(probe)
        self._link.submit(probe)
        return probe

    def _plan_scout(self, due: float) -> None:
        if not self._scout and self._scout_due == math.inf:
            self._scout_due = due

    def _send_scout(self) -> None:
        """The starts take turns, so one whose topic keeps failing holds back no other."""
        self._scout_due = math.inf
        if self._failed:
            self._scout = self._send([self._failed.pop(0)])

    def _conclude(self, probe: _SharedProbe, outcome: str | Exception) -> None:
        self._probes.remove(probe)
        is_scout = probe is self._scout
        if is_scout:
            self._scout = None
        if isinstance(outcome, Exception) and isinstance(outcome, TRANSIENT):
            self._failed.extend(probe.starts)
            if is_scout or not self._backoff:
                self._backoff = self._backoff or Backoff(f"subscribe to {probe.starts[0].name!r}")
                self._backoff.note(outcome)
            self._plan_scout(self._backoff.resume)
            return
        for start in probe.starts:
            start.end(copy.copy(outcome))  # each error gets a traceback of its own
        if is_scout:
            self._end_outage()

    def _end_outage(self) -> None:
        failed, self._failed = self._failed, []
        self._backoff = None
        self._admit([start for start in failed if start.is_first])
        for start in failed:
            if not start.is_first:
                start.end()

    def _end_stopped(self) -> None:
        self._failed = _unstopped(self._failed)
        for probe in self._probes.copy():
            probe.starts = _unstopped(probe.starts)
            if probe.starts:
                continue
            self._probes.remove(probe)
            probe.withdraw()
            if probe is self._scout:
                self._scout = None
                self._plan_scout(time.monotonic())


def _unstopped(starts: list[Start]) -> list[Start]:
    """Ends the other starts."""
    for start in starts:
        if start.stop.is_set():
            start.end()
    return [start for start in starts if not start.is_ended]
