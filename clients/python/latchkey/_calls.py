"""The calls that hold nothing. Each is a method of AsyncAgent as it stands, and Agent makes it block."""

from __future__ import annotations

import datetime
import math
import os
import re
import time
from typing import Any, Literal, Mapping

from ._base import BaseAgent
from ._endpoint import SILENCE
from ._errors import Dead, LatchkeyError, Pending, Refused, Unavailable, Uncertain, seconds
from ._inbox import Errors, log, persist
from ._info import JobInfo, parse_info
from ._lane import Job
from ._link import GRACE
from ._requests import body, duration, identifier, order, pairs, query, text, timestamp
from ._stream import Call
from ._subscription_start import wait_for_subscriptions

ATTEMPTS_MAX = 2**31 - 1  # an agent on any machine accepts it, and no job reaches it
EACH_TENANT: Any = ...  # not None, so that a missing name does not change the limits of all tenants
WAIT_MAX = 30.0  # seconds after which a caller that waits asks again, and so learns of an outage
ID_START = "[0-9a-f]{4}-[0-9a-f]{2}-[0-9a-f]{16}"  # how a job's id begins; it is only used for a warning


async def enqueue(
    self: BaseAgent, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
    max_length: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    at: datetime.datetime | None = None, key: str | None = None, until: Literal["done", "start"] | None = None,
    replace: bool = False, attempts: float | None = None, keep_result: float | None = None, tenant: str | None = None,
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

    A job has one unique key, so key excludes idempotency_key. A request with a key is not sent again if it may have been
    applied: the call raises Uncertain.
    """
    if isinstance(keep_result, bool):
        raise TypeError(f"keep_result={keep_result!r} must be a number of seconds, such as 3600")
    if key is not None and idempotency_key is not None:
        raise ValueError("key and idempotency_key cannot be combined: a job has one unique key")
    part = query({
        "delay": duration(seconds("delay", delay) or None),
        "at": timestamp(at),
        "group": group,
        "tenant": identifier("tenant", tenant),
        "priority": priority,
        "key": identifier("key", key),
        "until": until,
        "replace": "true" if replace else None,
        "attempts": None if attempts is None else str(min(attempts, ATTEMPTS_MAX)),
        "keep-result": None if keep_result is None else duration(seconds("keep_result", keep_result)),
        "max-length": max_length,
        "header": pairs(headers),
    }) + body(value)
    deadline = time.monotonic() + self._timeout
    doubt = None
    if key is None and max_length is None and idempotency_key is None:
        job = Job(text("queue", queue), part, self._inbox(), max(self._timeout, GRACE))
        try:
            return str(await self._link.exchange(job))
        except Uncertain as error:
            idempotency_key = job.key
            doubt = error
        except LatchkeyError:  # nothing was added, maybe because of another job, so it goes alone
            if time.monotonic() >= deadline:
                raise
    what = f"enqueue to {queue!r}"
    fields = order("enqueue", queue, {}) + part
    if key is not None:
        return str((await _write_once(self, what, fields))["id"])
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


async def get(self: BaseAgent, queue: str, id: str) -> JobInfo:
    """Returns a job's state, and its result once it is done. It raises NotFound if nothing is kept of the job."""
    fields = order("get", queue, {"id": _job_id(id)})
    what = f"get a job of {queue!r}"
    try:
        return parse_info(await _request(self, what, fields, (Unavailable, Uncertain)))
    except Uncertain as error:  # a read changes nothing
        raise Unavailable(f"{what}: {error}") from error


async def wait(self: BaseAgent, queue: str, id: str, *, timeout: float | None = None) -> Any:
    """Waits for a job that was enqueued with keep_result, through any outage. It returns the job's result, or None.

    It raises Dead for a dead letter, and NotFound if the job was canceled or no result is kept. After timeout it raises
    Pending; 0 looks once, and any other timeout lasts at least 0.5 s. In an outage it raises Unavailable, about 5 s later.
    """
    deadline = math.inf if timeout is None else time.monotonic() + seconds("timeout", timeout)
    what = f"wait for a job of {queue!r}"
    inbox = self._inbox()

    async def attempt() -> Any:
        """Returns nothing if the job has not ended."""
        left = min(max(deadline - time.monotonic(), 0), WAIT_MAX)
        fields = order("wait", queue, {"id": _job_id(id), "wait": duration(left)})
        return await self._link.exchange(Call(fields, inbox, left + SILENCE))

    try:
        while not (found := await persist(what, attempt, inbox, deadline, (Unavailable, Uncertain))):
            if time.monotonic() >= deadline:
                raise Pending(f"job {id} of queue {queue!r} has not ended within timeout={timeout}")
    except Uncertain as error:
        raise Unavailable(f"{what}: {error}") from error
    if found["state"] == "dead":
        raise Dead(f"job {id} of queue {queue!r} is a dead letter: {found.get('last_error')}")
    return found.get("result")


async def cancel(self: BaseAgent, queue: str, id: str | None = None, *, key: str | None = None) -> bool:
    """Removes the job that has an id or a unique key, and returns whether there was one.

    A running handler loses the job, which is then neither completed, retried nor repeated. A job that is due can still
    start just afterwards. The request is not sent again if it may have been applied: the call raises Uncertain.
    """
    if (id is None) == (key is None):
        raise TypeError("cancel needs either a job's id or key=")
    fields = order("cancel", queue, {"id": None if id is None else _job_id(id), "key": identifier("key", key)})
    response = await _write_once(self, f"cancel a job of {queue!r}", fields)
    if not response["removed"] and id is not None and not re.match(ID_START, id):
        log.warning("latchkey: cancel: %r is not a job's id; for a unique key, pass key=", id)
    return bool(response["removed"])


async def set_tenant_limits(
    self: BaseAgent, queue: str, *, running: int = 0, per_second: float = 0, burst: int = 0, tenant: str = EACH_TENANT,
) -> None:
    """Replaces the limits of each tenant of a queue, which hold for all workers together. 0 is no limit.

    running limits a tenant's jobs at once, and per_second the attempts that begin. burst of those may begin at once.
    With tenant, that tenant gets limits of its own, which replace all those of the queue. After Uncertain, call it again.
    """
    if tenant is None:
        raise TypeError("tenant=None must be a str")
    named = None if tenant is EACH_TENANT else identifier("tenant", tenant)
    fields = order("limit", queue, {"tenant": named, "running": running, "rate": str(per_second), "burst": burst})
    await _write_once(self, f"limit the tenants of {queue!r}", fields)


async def _request(agent: BaseAgent, what: str, fields: str, despite: Errors) -> Any:
    deadline = time.monotonic() + agent._timeout
    inbox = agent._inbox()
    return await persist(what, lambda: agent._link.exchange(Call(fields, inbox, _patience(deadline))), inbox, deadline, despite)


async def _write_once(agent: BaseAgent, what: str, fields: str) -> Any:
    """Repeats only a request that had no effect. A second copy could run a job twice, or undo another caller's change."""
    try:
        return await _request(agent, what, fields, (Unavailable,))
    except Uncertain as error:
        raise Uncertain(f"{what} may have been applied: {error}; repeat the call if it is still wanted") from error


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
            return await agent._link.exchange(Call(fields, inbox, _patience(deadline)))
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


def _patience(deadline: float) -> float:
    return max(deadline - time.monotonic(), GRACE)


def _job_id(id: str) -> str:
    if not isinstance(id, str):
        raise TypeError(f"id={id!r} must be the str that enqueue has returned")
    return id
