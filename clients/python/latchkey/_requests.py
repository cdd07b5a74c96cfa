"""The fields of an order, as JSON. What JSON would change, or the agent could not take, is refused here."""

from __future__ import annotations

import base64
import datetime
import json
import math
import urllib.parse
from typing import Mapping, Union

from ._errors import SECONDS_MAX

Params = Mapping[str, Union[str, int, list[str], None]]

to_json = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode


def order(route: str, name: str, params: Params) -> str:
    """Returns the first fields of an order. Each further one begins with a comma."""
    return f'"do":"{route}","name":{text("name", name)}{query(params)}'


def query(params: Params) -> str:
    given = [param for param in params.items() if param[1] is not None]
    return f',"query":"{urllib.parse.urlencode(given, doseq=True)}"' if given else ""


def body(value: object) -> str:
    """Sends JSON inside a string, so that no value can make the agent refuse the message that other calls share."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return f',"data_base64":"{base64.b64encode(bytes(value)).decode()}"'
    return ',"data":' + to_json(to_json(value))


def text(name: str, value: str) -> str:
    """Returns a JSON string."""
    if not isinstance(value, str):
        raise TypeError(f"{name}={value!r} must be a str")
    value.encode()  # refuses a lone surrogate, which the agent would replace
    return to_json(value)


def duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{math.ceil(min(seconds, SECONDS_MAX) * 1000)}ms"


def group_params(group: str, max_age: float | None) -> Params:
    """Refuses a missing group, which would turn consume into work."""
    if group is None:
        raise TypeError("group=None must be a str")
    return {"group": group, "max-age": duration(max_age)}


def timestamp(at: datetime.datetime | None) -> str | None:
    """Refuses a time without a zone, which could be either local or UTC."""
    if at is None:
        return None
    if not isinstance(at, datetime.datetime):
        raise TypeError(f"at={at!r} must be a datetime")
    if at.utcoffset() is None:
        raise ValueError(f"at={at!r} must have a time zone; for local time, pass at.astimezone()")
    return at.astimezone(datetime.timezone.utc).isoformat()


def identifier(name: str, value: str | None) -> str | None:
    """Refuses an object, whose text may differ between two calls, or be the same for two objects."""
    if value is not None and not isinstance(value, (str, int)):
        raise TypeError(f"{name}={value!r} must be a str")
    return value


def pairs(headers: Mapping[str, str] | None) -> list[str] | None:
    return [_pair(name, value) for name, value in headers.items()] if headers else None


def _pair(name: str, value: str) -> str:
    """Refuses a name that would not arrive as it is. The agent checks what it can see."""
    if not isinstance(name, str):
        raise TypeError(f"the name of header {name!r} must be a string")
    if ":" in name:
        raise ValueError(f"the name of header {name!r} must have no colon")
    if any("\ud800" <= character <= "\udfff" for character in name):
        raise ValueError(f"the name of header {name!r} must have no surrogate")
    return ":".join([name, f"{value}"])  # formatting would turn a member of a (str, Enum) into "Class.MEMBER"
