"""Reading a topic, or the topics that match a pattern."""

from __future__ import annotations

import contextlib
import math
import threading
from typing import Any, Generator

from ._base import BaseAgent
from ._endpoint import SILENCE
from ._errors import Gap, Unavailable
from ._inbox import TRANSIENT, Inbox, Stop, Stopped, persist, run
from ._item import Message
from ._link import Link
from ._reader import iterate
from ._requests import duration, order, text
from ._stream import Call
from ._subscription_start import Probe, Start
from ._window import Notice

SLOTS = 32  # messages that may be on their way to the reader


def subscribe(
    self: BaseAgent, topic: str, *, match: bool = False, after: str | None = None, earliest: bool = False,
    stop: threading.Event | None = None, max_age: float | None = None,
) -> Subscription:
    """Yields each message once, through any outage, until stop is set. It raises Gap if some may be missing.

    It starts behind the position after, or else with the oldest message if earliest is set, or else with those that
    are published once this call has returned. With match, topic is a pattern such as "orders/*".
    """
    reader = Reader(self._link, topic, match, after, earliest, max_age)
    with contextlib.suppress(Stopped):
        reader.position = reader.position or run(reader.find_position(Inbox(stop)))
    return Subscription(reader, stop)


class Subscription(Generator[Message, None, None]):
    """The messages of a topic or pattern, as a generator. Closing it or dropping the last reference ends it."""

    def __init__(self, reader: Reader, stop: threading.Event | None) -> None:
        self._reader = reader
        self._messages = iterate(reader, stop)

    @property
    def position(self) -> str:
        """A subscription with after=position continues with exactly what this one has not yet yielded."""
        return self._reader.latest_position()

    def send(self, value: None) -> Message:
        return self._messages.send(value)

    def throw(self, *error: Any) -> Message:
        return self._messages.throw(*error)

    def close(self) -> None:
        self._messages.close()


class Reader:
    """Reads from a position. One caller at a time may use it, in any process."""

    def __init__(self, link: Link, name: str, match: bool, after: str | None, earliest: bool, max_age: float | None) -> None:
        self.position = after or ""  # the caller has had every message up to it
        self._link = link
        self._name = name
        self._is_pattern = bool(match)
        params = {"from": "earliest" if earliest else "latest", "max-age": duration(max_age), "match": "true" if match else None}
        self._fields = order("subscribe", name, params)
        self._feed: _Feed | None = None
        self._outage: Start | None = None  # precedes the next order after a failure
        text("after", self.position)

    async def find_position(self, inbox: Inbox) -> str:
        """Gets a first position from the agent, through any outage. It leaves no order open."""

        def attempt() -> Any:
            return self._link.exchange(Probe(self._fields, inbox))

        return str(await persist(f"subscribe to {self._name!r}", attempt, inbox, math.inf, TRANSIENT))

    def start(self, stop: Stop) -> Start:
        """Is find_position in the background."""
        start = Start(self._link, self._name, self._fields, stop)
        start.find_position(self._is_pattern)
        return start

    def latest_position(self) -> str:
        """Includes how far the agent has come without a message."""
        feed = self._feed
        if feed:
            sent, position = feed.progress
            if position and sent == feed.taken:
                return position
        return self.position

    async def next(self, inbox: Inbox) -> Message:
        """Raises Gap, Stopped or the agent's refusal. A call that is canceled loses nothing."""
        if self._feed and (self._feed.inbox is not inbox or self._feed.is_inherited()):
            self.disconnect()
        while True:
            if self._outage:
                await self._outage.wait(inbox, math.inf)
                self._outage = None
            if not self._feed:
                self._feed = _Feed(f'{self._resuming_fields()},"slots":{SLOTS}', inbox, SILENCE)
                self._link.submit(self._feed)
            item = await inbox.get()
            if not item or item[0] is not self._feed:
                continue
            feed, notice = item
            if isinstance(notice, Exception):
                self._reconnect(feed, notice)
                continue
            self.position = notice["position"]
            feed.note_taken(notice)
            if notice["event"] == "message":
                return Message(notice["item"], self._name, self.position)
            gap = Gap(notice["cause"])
            gap.position = self.position
            raise gap

    def disconnect(self) -> None:
        """Ends the order, or the wait for the agent. The next read makes another order."""
        self.position = self.latest_position()
        feed, self._feed = self._feed, None
        if feed:
            feed.withdraw()
        outage, self._outage = self._outage, None
        if outage:
            outage.stop.set()

    def _resuming_fields(self) -> str:
        return f'{self._fields},"position":{text("after", self.position)}'

    def _reconnect(self, feed: _Feed, error: Exception) -> None:
        """An order that had started is repeated after any error. If its topic was deleted, the next one finds the gap."""
        self.disconnect()
        if not feed.progress[1] and not isinstance(error, TRANSIENT):
            raise error
        outage = Start(self._link, self._name, self._resuming_fields(), Stop(None))
        outage.await_agent()
        self._outage = outage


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
