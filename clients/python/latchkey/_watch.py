"""Following one job's changes."""

from __future__ import annotations

import math
import time
from typing import Any

from ._base import BaseAgent
from ._exchange import Wait
from ._inbox import TRANSIENT, Backoff, Inbox, Stopped
from ._info import JobInfo, parse_info
from ._requests import job_id, order
from ._window import Notice

UNFINISHED = ("ready", "delayed", "running")


class Watch:
    """A Reader. It asks for a change only when its caller reads, so that the caller gets the latest state."""

    def __init__(self, agent: BaseAgent, queue: str, id: str) -> None:
        self._link = agent._link
        self._fields = order("watch", queue, {"id": job_id(id)}) + ',"slots":1'
        self._backoff = Backoff(f"watch a job of {queue!r}")
        self._feed: _Feed | None = None
        self._last: Notice | None = None

    async def next(self, inbox: Inbox) -> JobInfo:
        if self._feed and (self._feed.inbox is not inbox or self._feed.is_inherited()):
            self.disconnect()
        while self._last is None or self._last["state"] in UNFINISHED:  # a new order might no longer find a job that has ended
            if self._feed:
                self._feed.offer_slot()
            elif time.monotonic() >= self._backoff.resume:
                self._feed = _Feed(self._fields, inbox)
                self._link.submit(self._feed)
            item = await inbox.get(math.inf if self._feed else self._backoff.resume - time.monotonic())
            if not item or item[0] is not self._feed:
                continue
            feed, outcome = item
            if isinstance(outcome, TRANSIENT):
                self._feed = None
                self._backoff.note(outcome)
            elif isinstance(outcome, Exception):
                raise outcome
            elif outcome is None:
                break
            else:
                feed.has_slot = False
                self._backoff.reset()
                if outcome != self._last:
                    self._last = outcome
                    return parse_info(outcome)
        raise Stopped

    def disconnect(self) -> None:
        feed = self._feed
        self._feed = None
        if feed:
            feed.withdraw()


class _Feed(Wait):
    """An order whose items go to the inbox, and at last its error or None."""

    is_brief = False
    has_slot = True  # only the reader uses it

    def offer_slot(self) -> None:
        if not self.has_slot:
            self.has_slot = True
            self.post(lambda: self.stream.window.add(self.n, lambda: '"do":"more","slots":1'))

    def receive(self, notice: Notice) -> None:
        if notice["event"] == "message":
            self.inbox.put((self, notice["item"]))
        else:
            super().receive(notice)

    def report(self, outcome: Any) -> None:
        self.inbox.put((self, outcome if isinstance(outcome, Exception) else None))
