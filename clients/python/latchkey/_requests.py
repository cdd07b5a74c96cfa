"""The request for each call's arguments."""

from __future__ import annotations

import datetime
import json
from typing import Any, Literal, Mapping

from ._errors import seconds
from ._http import Request, duration

NOUNS = {"lock": "lock", "campaign": "leadership", "take": "queue", "consume": "topic"}
ACTIONS = {
    "enqueue": "enqueue to", "publish": "publish to", "get": "get a job of", "wait": "wait for a job of",
    "cancel": "cancel a job of", "limit": "limit the tenants of",
}
ATTEMPTS_MAX = 2**31 - 1  # an agent on any machine accepts it, and no job reaches it
EACH_TENANT: Any = ...  # not None, so that a missing name does not change the limits of all tenants

Until = Literal["done", "start"]


def subject(request: Request) -> str:
    """Names in messages what a request holds or takes from."""
    return f"{NOUNS[request.route]} {request.name!r}"


def action(request: Request) -> str:
    """Names in messages what a request that holds nothing does."""
    return f"{ACTIONS[request.route]} {request.name!r}"


def lock(name: str) -> Request:
    return Request("lock", name)


def lead(name: str, value: object) -> Request:
    body = value.encode() if isinstance(value, str) else _encode(value)
    return Request("campaign", name, body=body)


def enqueue(
    queue: str, value: object, *, delay: float, at: datetime.datetime | None, group: str | None, priority: int | None,
    key: str | None, until: Until | None, replace: bool, attempts: float | None, keep_result: float | None,
    max_length: int | None, headers: Mapping[str, str] | None, tenant: str | None,
) -> Request:
    """Sends only the parameters that differ from their defaults."""
    if isinstance(keep_result, bool):
        raise TypeError(f"keep_result={keep_result!r} must be a number of seconds, such as 3600")
    return Request("enqueue", queue, {
        "delay": duration(seconds("delay", delay) or None),
        "at": timestamp(at),
        "group": group,
        "tenant": None if tenant is None else _tenant(tenant),
        "priority": priority,
        "key": unique_key(key),
        "until": until,
        "replace": "true" if replace else None,
        "attempts": _attempts(attempts),
        "keep-result": None if keep_result is None else duration(seconds("keep_result", keep_result)),
        "max-length": max_length,
        "header": _pairs(headers),
    }, _encode(value))


def get(queue: str, id: str) -> Request:
    return Request("get", queue, {"id": _job_id(id)})


def wait(queue: str, id: str) -> Request:
    return Request("wait", queue, {"id": _job_id(id)})


def cancel(queue: str, id: str | None, key: str | None) -> Request:
    if (id is None) == (key is None):
        raise TypeError("cancel needs either a job's id or key=")
    return Request("cancel", queue, {"id": None if id is None else _job_id(id), "key": unique_key(key)})


def limit(queue: str, running: int, per_second: float, burst: int, tenant: str) -> Request:
    return Request("limit", queue, {
        "tenant": None if tenant is EACH_TENANT else _tenant(tenant),
        "running": running,
        "rate": str(per_second),
        "burst": burst,
    })


def publish(topic: str, value: object, key: str | None, max_age: float | None, headers: Mapping[str, str] | None) -> Request:
    return Request("publish", topic, {"key": key, "max-age": duration(max_age), "header": _pairs(headers)}, _encode(value))


def work(queue: str) -> Request:
    return Request("take", queue)


def consume(topic: str, group: str, max_age: float | None) -> Request:
    return Request("consume", topic, {"group": group, "max-age": duration(max_age)})


def subscribe(topic: str, earliest: bool, max_age: float | None) -> Request:
    return Request("subscribe", topic, {"from": "earliest" if earliest else "latest", "max-age": duration(max_age)})


def timestamp(at: datetime.datetime | None) -> str | None:
    """Refuses a time without a zone, which could be either local or UTC."""
    if at is None:
        return None
    if not isinstance(at, datetime.datetime):
        raise TypeError(f"at={at!r} must be a datetime")
    if at.utcoffset() is None:
        raise ValueError(f"at={at!r} must have a time zone; for local time, pass at.astimezone()")
    return at.astimezone(datetime.timezone.utc).isoformat()


def unique_key(key: str | None) -> str | None:
    """Refuses an object, whose text may differ between two calls, or be the same for two objects."""
    if key is not None and not isinstance(key, (str, int)):
        raise TypeError(f"key={key!r} must be a str")
    return key


def to_json(value: object, *, ensure_ascii: bool = True) -> bytes:
    text = json.dumps(value, allow_nan=False, separators=(",", ":"), ensure_ascii=ensure_ascii)
    return text.encode(errors="backslashreplace")  # which writes a surrogate as JSON does


def _job_id(id: str) -> str:
    if not isinstance(id, str):
        raise TypeError(f"id={id!r} must be the str that enqueue has returned")
    return id


def _tenant(name: str) -> str:
    """Refuses an object, as unique_key does. The agent refuses an empty name."""
    if not isinstance(name, (str, int)):
        raise TypeError(f"tenant={name!r} must be a str")
    return name


def _attempts(attempts: float | None) -> str | None:
    if attempts is None:
        return None
    return str(min(attempts, ATTEMPTS_MAX))


def _encode(value: object) -> bytes:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    return to_json(value)


def _pairs(headers: Mapping[str, str] | None) -> list[str]:
    return [_pair(name, value) for name, value in (headers or {}).items()]


def _pair(name: str, value: str) -> str:
    """Refuses a name that would not arrive as it is. The agent checks what it can see."""
    if not isinstance(name, str):
        raise TypeError(f"the name of header {name!r} must be a string")
    if ":" in name:
        raise ValueError(f"the name of header {name!r} must have no colon")
    if any("\ud800" <= character <= "\udfff" for character in name):
        raise ValueError(f"the name of header {name!r} must have no surrogate")
    return ":".join([name, f"{value}"])  # formatting would turn a member of a (str, Enum) into "Class.MEMBER"
