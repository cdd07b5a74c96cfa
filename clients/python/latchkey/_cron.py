"""Jobs on a schedule."""

from __future__ import annotations

import contextlib
import datetime
import time
from typing import Mapping, NoReturn

from ._base import BaseAgent
from ._errors import Unavailable
from ._exchange import Wait, read, write_once
from ._inbox import TRANSIENT, Backoff, Flag, Inbox, Stopped
from ._info import parse_time
from ._link import Link, linger
from ._requests import body, flag, job_params, order, period, required, text, timestamp
from ._window import Notice


async def cron(
    self: BaseAgent, queue: str, entry: str, schedule: str, value: object, *, catch_up: float | None = None,
    skip_if_unfinished: bool = False, stop: Flag | None = None, group: str | None = None, priority: int | None = None,
    headers: Mapping[str, str] | None = None, attempts: float | None = None, keep_result: float | None = None,
    tenant: str | None = None, timeout: float | None = None,
) -> None:
    """Enqueues value at each tick of schedule, through any outage, until stop is set.

    Any number of processes may run the same entry, and each tick has one job. catch_up is how late a missed tick may still
    get its job. skip_if_unfinished leaves a tick out while the entry's last job has not ended. The rest is as for enqueue.
    """
    text("schedule", schedule)
    params = job_params(
        group=group, tenant=tenant, priority=priority, attempts=attempts, keep_result=keep_result, timeout=timeout,
        headers=headers,
    )
    fields = order("cron", queue, {
        "entry": required("entry", entry),
        "schedule": schedule,
        "catch-up": period("catch_up", catch_up),
        "skip-if-unfinished": flag("skip_if_unfinished", skip_if_unfinished),
        **params,
    }) + body(value)
    inbox = self._inbox(stop)
    with inbox.watching_stop(), contextlib.suppress(Stopped):
        await _keep_running(self._link, f"cron entry {entry!r} of queue {queue!r}", fields, inbox)


async def forget_cron(self: BaseAgent, queue: str, entry: str) -> None:
    """Deletes what is stored of an entry that no process runs any more."""
    fields = order("forget-cron", queue, {"entry": required("entry", entry)})
    await write_once(self, f"forget cron entry {entry!r} of queue {queue!r}", fields)


async def next_tick(self: BaseAgent, schedule: str, *, since: datetime.datetime | None = None) -> datetime.datetime:
    """Returns a schedule's first tick after now, or after since. It suits at= of enqueue and repeat."""
    text("schedule", schedule)
    fields = order("next-tick", schedule, {"since": timestamp(since, "since")})
    return parse_time((await read(self, f"find the next tick of {schedule!r}", fields))["time"])


async def _keep_running(link: Link, what: str, fields: str, inbox: Inbox) -> NoReturn:
    """Raises Stopped, or the agent's refusal."""
    backoff = Backoff(what)
    while True:
        await inbox.get(backoff.resume - time.monotonic())
        entry = _Entry(fields, inbox)
        try:
            await link.exchange(entry)
            raise Unavailable("the agent has ended it")
        except Stopped:
            inbox.stop = None
            await linger(entry)  # so that no tick follows the return
            raise
        except TRANSIENT as error:
            if entry.has_run:
                backoff.reset()
            backoff.note(error)


class _Entry(Wait):
    is_brief = False
    has_run = False

    def receive(self, notice: Notice) -> None:
        self.has_run = self.has_run or notice["event"] == "running"
        super().receive(notice)
