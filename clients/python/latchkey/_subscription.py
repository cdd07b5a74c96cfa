"""Reading a topic, and making this process's messages wait for its subscriptions that are still starting."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from typing import Any, Callable, Generator

from ._base import BaseAgent
from ._endpoint import SILENCE
from ._errors import Gap, Unavailable
from ._inbox import TRANSIENT, Backoff, Inbox, Stop, Stopped, persist, run
from ._item import Message
from ._link import Link
from ._process import current_process
from ._requests import duration, order, text
from ._stream import Call
from ._window import Notice

SLOTS = 32  # messages that may be on their way to the reader
RECONNECT_PAUSE = 0.1  # seconds

_starting: set[Start] = set()  # those of every AsyncAgent


def subscribe(
    self: BaseAgent, topic: str, *, after: str | None = None, earliest: bool = False, stop: threading.Event | None = None,
    max_age: float | None = None,
) -> Generator[Message, None, None]:
    """Yields each message once, through any outage, until stop is set. It raises Gap if some may be missing.

    It starts behind the position after, or else with the oldest message if earliest is set, or else with those that
    are published once this call has returned.
    """
    subscription = Subscription(self._link, topic, after, earliest, max_age)
    with contextlib.suppress(Stopped):
        subscription.position = subscription.position or run(subscription.find_position(Inbox(stop)))
    return subscription.messages(stop)


class Subscription:
    """Reads from a position. One caller at a time may use it, in any process."""

    def __init__(self, link: Link, topic: str, after: str | None, earliest: bool, max_age: float | None) -> None:
        self.position = after or ""  # the caller has had every message up to it
        self.source = (link.endpoint.location, topic)
        self._link = link
        self._fields = order("subscribe", topic, {"from": "earliest" if earliest else "latest", "max-age": duration(max_age)})
        self._what = f"subscribe to {topic!r}"
        self._backoff = Backoff(self._what)
        self._feed: _Feed | None = None
        text("after", self.position)

    async def find_position(self, inbox: Inbox) -> str:
        """Gets a first position from the agent, through any outage. It leaves no order open."""

        def attempt() -> Any:
            return self._link.exchange(_Probe(self._fields + ',"slots":1', inbox, SILENCE))

        return str(await persist(self._what, attempt, inbox, math.inf, TRANSIENT))

    async def next(self, inbox: Inbox) -> Message:
        """Raises Gap, Stopped or the agent's refusal. A call that is canceled loses nothing."""
        if self._feed and (self._feed.inbox is not inbox or self._feed.is_inherited()):
            self.disconnect()
        while True:
            pause = math.inf if self._feed else self._backoff.resume - time.monotonic()
            if pause <= 0:
                self._feed = _Feed(f'{self._fields},"position":{text("after", self.position)},"slots":{SLOTS}', inbox, SILENCE)
                self._link.submit(self._feed)
                continue
            item = await inbox.get(pause)
            if not item or item[0] is not self._feed:
                continue
            feed, notice = item
            if isinstance(notice, Exception):
                self._reconnect(feed, notice)
                continue
            self.position = notice["position"]
            feed.note_taken(notice)
            if notice["event"] == "message":
                return Message(notice["item"], self.position)
            gap = Gap(notice["cause"])
            gap.position = self.position
            raise gap

    def disconnect(self) -> None:
        """Ends the order. The next read makes another."""
        feed, self._feed = self._feed, None
        if feed:
            sent, position = feed.progress
            if position and sent == feed.taken:
                self.position = position
            feed.withdraw()

    def _reconnect(self, feed: _Feed, error: Exception) -> None:
        """An order that had started is repeated after any error. If its topic was deleted, the next one finds the gap."""
        self.disconnect()
        if feed.progress[1]:
            self._backoff.reset()
            self._backoff.resume = time.monotonic() + RECONNECT_PAUSE
        elif isinstance(error, TRANSIENT):
            self._backoff.note(error)
        else:
            raise error

    def messages(self, stop: threading.Event | None) -> Generator[Message, None, None]:
        try:
            inbox = Inbox(stop)
            process = current_process()
            while True:
                if process is not current_process():  # the inbox's lock may be taken
                    inbox = Inbox(stop)
                    process = current_process()
                yield run(self.next(inbox))
        except Stopped:
            return
        finally:
            self.disconnect()


class _Probe(Call):
    """An order whose outcome is its first position."""

    def receive(self, notice: Notice) -> None:
        if notice["event"] == "position":
            self.cancel()
            self.end(notice["position"])
        else:
            super().receive(notice)


class _Feed(Call):
    """An order whose messages, gaps and last error go to the inbox."""

    is_brief = False
    progress = (0, "")  # how many messages and gaps the inbox has had, and the agent's latest position
    taken = 0  # how many of them the reader has had
    _used_slots = 0

    def receive(self, notice: Notice) -> None:
        if notice["event"] == "position":
            self.expiry = math.inf
            self.progress = (self.progress[0], notice["position"])
        elif notice["event"] in ("message", "gap"):
            self.progress = (self.progress[0] + 1, notice["position"])
            self.inbox.put((self, notice))
        else:
            super().receive(notice)

    def note_taken(self, notice: Notice) -> None:
        self.taken += 1
        self._used_slots += notice["event"] == "message"
        if self._used_slots == SLOTS // 2:
            self._used_slots = 0
            self.post(lambda: self.stream.window.add(self.n, lambda: f'"do":"more","slots":{SLOTS // 2}'))

    def report(self, outcome: Any) -> None:
        self.inbox.put((self, outcome if isinstance(outcome, Exception) else Unavailable("the agent has ended the subscription")))


class Start:
    """Finds the first position of a subscription in a thread, until stop is set."""

    def __init__(self, subscription: Subscription, stop: Stop) -> None:
        self.source = subscription.source
        self.stop = stop
        self.position = ""
        self.error: Exception | None = None
        self._process = current_process()
        self._waiters: set[Inbox] = set()
        _starting.add(self)
        try:
            threading.Thread(target=self._run, args=(subscription,), name="latchkey subscribe", daemon=True).start()
        except BaseException:
            _starting.discard(self)
            raise

    async def wait(self, inbox: Inbox, deadline: float) -> bool:
        """Returns False if the deadline comes first. A forked child lacks the thread, and does not wait."""
        self._waiters.add(inbox)
        try:
            while self in _starting and self._process is current_process():
                if await inbox.get(deadline - time.monotonic()) is None:
                    return False
            return True
        finally:
            self._waiters.discard(inbox)

    def _run(self, subscription: Subscription) -> None:
        try:
            with contextlib.suppress(Stopped):
                self.position = run(subscription.find_position(Inbox(self.stop)))
        except Exception as error:
            self.error = error
        _starting.discard(self)
        for inbox in self._waiters.copy():
            inbox.put(False)


async def wait_for_subscriptions(link: Link, topic: str, new_inbox: Callable[[], Inbox], deadline: float) -> None:
    """Returns when this process's earlier subscriptions would get a new message. Another agent may serve another cluster."""
    for start in _starting.copy():
        if start.source == (link.endpoint.location, topic) and not await start.wait(new_inbox(), deadline):
            raise Unavailable(f"publish to {topic!r} was not sent, because an earlier subscription of this process has not "
                              "reached the cluster and would miss the message; check the agent, or close that subscription")
