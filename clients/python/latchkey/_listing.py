"""Listing a queue's jobs, page by page."""

from __future__ import annotations

import collections
import datetime
import math
from typing import Any, Literal

from ._base import BaseAgent
from ._exchange import read
from ._inbox import Inbox, Stopped
from ._info import JobInfo, parse_info
from ._reader import Reader
from ._requests import Params, integer, order, required, text, timestamp

ANY: Any = ...  # not None, so that a missing name does not list the jobs of all tenants
PAGE_MAX = 1000

State = Literal["ready", "delayed", "running", "dead", "done", "canceled", "replaced", "expired", "finished"]


def items(
    self: BaseAgent, queue: str, *, state: State | None = None, tenant: str = ANY, key: str = ANY, group: str = ANY,
    error: str | None = None, since: datetime.datetime | None = None, until: datetime.datetime | None = None,
    limit: int | None = None,
) -> Reader[JobInfo]:
    """Yields a queue's jobs that match all filters, up to limit. The default state is ready, delayed or running.

    key is the unique key. tenant, key and group cannot be None: leave them out instead.
    """
    text("name", queue)
    for name, value in (("state", state), ("error", error)):
        if value is not None:
            text(name, value)
    if limit is not None and integer("limit", limit) < 1:
        raise ValueError(f"limit={limit!r} must be at least 1")
    params = {
        "state": state,
        "tenant": None if tenant is ANY else required("tenant", tenant),
        "key": None if key is ANY else required("key", key),
        "group": None if group is ANY else required("group", group),
        "error": error,
        "since": timestamp(since, "since"),
        "until": timestamp(until, "until"),
    }
    return _Pages(self, queue, params, math.inf if limit is None else limit)


class _Pages:
    def __init__(self, agent: BaseAgent, queue: str, params: Params, limit: float) -> None:
        self._agent = agent
        self._queue = queue
        self._params = params
        self._left = limit  # jobs that no page has had yet
        self._cursor: str | None = None
        self._jobs: collections.deque[dict[str, Any]] = collections.deque()

    async def next(self, inbox: Inbox) -> JobInfo:
        while not self._jobs:
            if self._left <= 0:
                raise Stopped
            params: Params = {**self._params, "limit": int(min(self._left, PAGE_MAX)), "after": self._cursor}
            page = await read(self._agent, f"list the jobs of {self._queue!r}", order("items", self._queue, params))
            self._jobs.extend(page["jobs"])
            self._cursor = page.get("next")
            self._left = self._left - len(self._jobs) if self._cursor else 0
        return parse_info(self._jobs.popleft())

    def disconnect(self) -> None:
        """No order outlasts a read."""
