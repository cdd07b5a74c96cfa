"""The calls about one job or message. Each is a method of AsyncAgent as it stands, and Agent makes it block."""

from __future__ import annotations

import datetime
import os
import re
import time
from typing import Any, Literal, Mapping

from ._base import BaseAgent
from ._errors import Dead, LatchkeyError, Pending, Refused, Unavailable, Uncertain
from ._exchange import patience, read, read_until, write_once
from ._inbox import log, persist
from ._info import JobInfo, parse_info
from ._lane import Job
from ._link import GRACE
from ._requests import Params, body, duration, identifier, job_id, job_params, order, pairs, query, text
from ._stream import Call
from ._subscription_start import wait_for_subscriptions

ID_START = "[0-9a-f]{4}-[0-9a-f]{2}-[0-9a-f]{16}"  # how a job's id begins; it is only used for a warning


async def enqueue(
    self: BaseAgent, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
    max_length: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    at: datetime.datetime | None = None, key: str | None = None, until: Literal["done", "start"] | None = None,
    replace: bool = False, attempts: float | None = None, keep_result: float | None = None, tenant: str | None = None,
    timeout: float | None = None,
) -> str:
    """Adds a job once, and returns its id. The value is sent as JSON, unless it is bytes.

    The jobs of a group run one at a time, in order. A queue with max_length jobs raises Full. For ten minutes, another
    call with the same idempotency_key adds nothing. A header's name must have no colon, NUL or surrogate.

    - delay or at makes the job wait. at needs a time zone.
    - key is the job's unique key. While another job has the key, the call raises Duplicate, or with replace=True cancels
      that job. The key is free when the job is done or dead, or with until="start" when the job starts.
    - attempts is the number of failures that make the job a dead letter; math.inf means no limit. The default is
      20, and no limit for a job with a group.
    - keep_result is how long get and wait find the job's outcome after its end.
    - tenant says whose job it is. Tenants take turns, and a tenant's jobs run in any order. It excludes group.
    - timeout limits each attempt.

    A job has one unique key, so key excludes idempotency_key. A request with a key is not sent again if it may have been
    applied: the call raises Uncertain.
    """
    if key is not None and idempotency_key is not None:
        raise ValueError("key and idempotency_key cannot be combined: a job has one unique key")
    part = query(job_params(
        delay=delay, at=at, group=group, tenant=tenant, priority=priority, attempts=attempts, keep_result=keep_result,
        timeout=timeout, headers=headers, key=key, until=until, replace=replace, max_length=max_length,
    )) + body(value)
    deadline = time.monotonic() + self._timeout
    doubt = None
    if key is None and max_length is None and idempotency_key is None:
        job = Job(text("queue", queue), part, self._inbox(), max(self._timeout, GRACE))
        try:
            added = await self._link.exchange(job)
            job.note_woken()
            return str(added)
        except Uncertain as error:
            idempotency_key = job.key
            doubt = error
        except LatchkeyError:  # nothing was added, maybe because of another job, so it goes alone
            if time.monotonic() >= deadline:
                raise
    what = f"enqueue to {queue!r}"
    fields = order("enqueue", queue, {}) + part
    if key is not None:
        return str((await write_once(self, what, fields))["id"])
    return await _add(self, what, fields, idempotency_key, deadline, doubt)


async def publish(
    self: BaseAgent, topic: str, value: object, *, key: str | None = None, max_age: float | None = None,
    headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
) -> str:
    """Publishes a message like enqueue, and returns its offset. A group handles the messages of a key in order.

    Here and in consume and subscribe, max_age creates a missing topic that keeps its messages that long,
    or raises a lower age that a program has set.
    """
    fields = order("publish", topic, {"key": key, "max-age": duration(max_age), "header": pairs(headers)}) + body(value)
    deadline = time.monotonic() + self._timeout
    await wait_for_subscriptions(self._link, topic, self._inbox, deadline)
    return await _add(self, f"publish to {topic!r}", fields, idempotency_key, deadline, None)


async def get(self: BaseAgent, queue: str, id: str | None = None, *, key: str | None = None) -> JobInfo:
    """Returns the state of the job that has an id or a unique key. It raises NotFound if nothing is kept of the job."""
    fields = order("get", queue, _id_or_key("get", id, key))
    return parse_info(await read(self, f"get a job of {queue!r}", fields))


async def wait(self: BaseAgent, queue: str, id: str, *, timeout: float | None = None) -> Any:
    """Waits for a job that was enqueued with keep_result, through any outage. It returns the job's result, or None.

    It raises Dead for a dead letter, and NotFound if the job was canceled or no result is kept. After timeout it raises
    Pending; 0 looks once, and any other timeout lasts at least 0.5 s. In an outage it raises Unavailable, about 5 s later.
    """
    found = await read_until(self, f"wait for a job of {queue!r}", "wait", queue, job_id(id), timeout, bool)
    if not found:
        raise Pending(f"job {id} of queue {queue!r} has not ended within timeout={timeout}")
    if found["state"] == "dead":
        raise Dead(f"job {id} of queue {queue!r} is a dead letter: {found.get('last_error')}")
    return found.get("result")


async def cancel(self: BaseAgent, queue: str, id: str | None = None, *, key: str | None = None) -> bool:
    """Removes the job that has an id or a unique key, and returns whether there was one.

    A running handler loses the job, which is then neither completed, retried nor repeated. A job that is due can still
    start just afterwards. The request is not sent again if it may have been applied: the call raises Uncertain.
    """
    fields = order("cancel", queue, _id_or_key("cancel", id, key))
    response = await write_once(self, f"cancel a job of {queue!r}", fields)
    if not response["removed"] and id is not None and not re.match(ID_START, id):
        log.warning("latchkey: cancel: %r is not a job's id; for a unique key, pass key=", id)
    return bool(response["removed"])


async def _add(agent: BaseAgent, what: str, fields: str, key: str | None, deadline: float, doubt: Uncertain | None) -> str:
    """Repeats a request with an idempotency key. doubt is the error of an attempt that may have been applied."""
    if key == "":
        raise Refused("idempotency_key must not be empty")
    key = os.urandom(16).hex() if key is None else key
    fields += ',"key":' + text("idempotency_key", key)
    inbox = agent._inbox()

    async def attempt() -> Any:
        nonlocal doubt
        if doubt and time.monotonic() >= deadline:
            raise doubt
        try:
            return await agent._link.exchange(Call(fields, inbox, patience(deadline)))
        except Uncertain as error:
            doubt = error
            raise

    try:
        return str((await persist(what, attempt, inbox, deadline, (Unavailable, Uncertain)))["id"])
    except LatchkeyError as error:
        if not doubt:
            raise
        uncertain = Uncertain(f"{what} may have been applied: {error}; repeat it with idempotency_key={key!r}")
        uncertain.idempotency_key = key
        raise uncertain from error


def _id_or_key(call: str, id: str | None, key: str | None) -> Params:
    if (id is None) == (key is None):
        raise TypeError(f"{call} needs either a job's id or key=")
    return {"id": None if id is None else job_id(id), "key": identifier("key", key)}
