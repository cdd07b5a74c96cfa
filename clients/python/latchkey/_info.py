"""A stored job, and the fields that it shares with a delivery."""

from __future__ import annotations

import base64
import dataclasses
import datetime
import json
from typing import Any, Literal


@dataclasses.dataclass(frozen=True)
class FailedAttempt:
    """A run of a job that has failed."""

    started: datetime.datetime
    took: float
    worker: str
    """Its host and process id."""
    error: str


@dataclasses.dataclass(frozen=True)
class JobInfo:
    """A job as Agent.get finds it. A finished job has time and data only if the queue's record has its data."""

    id: str
    state: Literal["ready", "delayed", "running", "done", "dead", "canceled", "replaced", "expired"]
    """delayed includes a wait for a retry. running means that a worker has claimed the job. Only done is a success."""
    result: Any = None
    """What the handler has passed to set_result."""
    last_error: str | None = None
    ended: datetime.datetime | None = None
    time: datetime.datetime | None = None
    """When it was enqueued."""
    due: datetime.datetime | None = None
    """When its delay or backoff ends."""
    attempts: int = 0
    """How many attempts have failed."""
    priority: int = 0
    group: str | None = None
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    data: bytes | None = None
    tenant: str | None = None
    traceback: str | None = None
    """Where last_error was raised, if the worker has sent that."""
    key: str | None = None
    """The job's unique key."""
    progress: Any = None
    """What a handler has last passed to set_progress."""
    worker: str | None = None
    """The worker that runs the job, or has completed it."""
    history: tuple[FailedAttempt, ...] = ()
    """The last five failed attempts, oldest first."""

    @property
    def value(self) -> Any:
        """The data, decoded as JSON. It raises ValueError if they are not JSON."""
        return None if self.data is None else parse_value(self.data)


def parse_info(fields: dict[str, Any]) -> JobInfo:
    def time(name: str) -> datetime.datetime | None:
        return parse_time(fields[name]) if name in fields else None

    return JobInfo(
        id=fields["id"],
        state=fields["state"],
        result=fields.get("result"),
        last_error=fields.get("last_error"),
        traceback=fields.get("traceback"),
        ended=time("ended"),
        time=time("time"),
        due=time("due"),
        attempts=fields.get("attempts", 0),
        priority=fields.get("priority", 0),
        group=fields.get("group"),
        tenant=fields.get("tenant"),
        headers=fields.get("headers", {}),
        data=parse_data(fields) if "time" in fields else None,
        key=fields.get("key"),
        progress=fields.get("progress"),
        worker=fields.get("worker"),
        history=tuple(map(_parse_attempt, fields.get("history", ()))),
    )


def _parse_attempt(fields: dict[str, Any]) -> FailedAttempt:
    return FailedAttempt(parse_time(fields["started"]), fields["took_ms"] / 1000, fields["worker"], fields["error"])


def parse_data(fields: dict[str, Any]) -> bytes:
    data: bytes = fields["data"].encode() if "data" in fields else base64.b64decode(fields["data_base64"])
    return data


def parse_time(text: str) -> datetime.datetime:
    """Reads a time of the agent, which is in UTC and has up to nine decimals."""
    whole, _, fraction = text.removesuffix("Z").partition(".")
    return datetime.datetime.fromisoformat(f"{whole}.{fraction:0<6.6}+00:00")


def parse_value(data: bytes) -> Any:
    """Decodes a payload. Given bytes, json.loads would accept the invalid UTF-8 of a surrogate."""
    try:
        text = data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        raise ValueError(f"not valid text: save it as UTF-8: {error}") from error
    return json.loads(text)
