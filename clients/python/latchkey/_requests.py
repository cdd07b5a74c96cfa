"""The request for each call's arguments."""

from __future__ import annotations

import json
from typing import Mapping

from ._errors import seconds
from ._http import Request, duration

NOUNS = {"lock": "lock", "campaign": "leadership", "take": "queue", "consume": "topic"}


def subject(request: Request) -> str:
    """Names in messages what a request holds or takes from."""
    return f"{NOUNS[request.route]} {request.name!r}"


def lock(name: str) -> Request:
    return Request("lock", name)


def lead(name: str, value: object) -> Request:
    body = value.encode() if isinstance(value, str) else _encode(value)
    return Request("campaign", name, body=body)


def enqueue(
    queue: str, value: object, delay: float, group: str | None, priority: int | None, max_length: int | None,
    headers: Mapping[str, str] | None,
) -> Request:
    return Request("enqueue", queue, {
        "delay": duration(seconds("delay", delay)),
        "group": group,
        "priority": priority,
        "max-length": max_length,
        "header": _pairs(headers),
    }, _encode(value))


def publish(topic: str, value: object, key: str | None, max_age: float | None, headers: Mapping[str, str] | None) -> Request:
    return Request("publish", topic, {"key": key, "max-age": duration(max_age), "header": _pairs(headers)}, _encode(value))


def work(queue: str) -> Request:
    return Request("take", queue)


def consume(topic: str, group: str, max_age: float | None) -> Request:
    return Request("consume", topic, {"group": group, "max-age": duration(max_age)})


def subscribe(topic: str, earliest: bool, max_age: float | None) -> Request:
    return Request("subscribe", topic, {"from": "earliest" if earliest else "latest", "max-age": duration(max_age)})


def _encode(value: object) -> bytes:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    return json.dumps(value, allow_nan=False, separators=(",", ":")).encode()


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
