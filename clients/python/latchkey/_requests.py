"""The fields of an order, as JSON. What JSON would change, or the agent could not take, is refused here."""

from __future__ import annotations

import base64
import datetime
import json
import math
import urllib.parse
from typing import Mapping, Union

from ._errors import SECONDS_MAX, seconds

ATTEMPTS_MAX = 2**31 - 1  # an agent on any machine accepts it, and no job reaches it
ESCAPE_GROWTH = 5  # bytes that Go's JSON adds for each <, > and &

Params = Mapping[str, Union[str, int, list[str], None]]

to_json = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode


def order(route: str, name: str, params: Params) -> str:
    """Returns the first fields of an order. Each further one begins with a comma."""
    return f'"do":"{route}","name":{text("name", name)}{query(params)}'


def query(params: Params) -> str:
    given = [param for param in params.items() if param[1] is not None]
    for name, value in given:
        if isinstance(value, (list, tuple, set, dict)) and name != "header":  # an empty one would leave the parameter out
            raise TypeError(f"{name}={value!r} must be a single value")
    return f',"query":"{urllib.parse.urlencode(given, doseq=True)}"' if given else ""


def body(value: object) -> str:
    """Sends JSON inside a string, so that no value can make the agent refuse the message that other calls share."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return f',"data_base64":"{base64.b64encode(bytes(value)).decode()}"'
    return ',"data":' + to_json(to_json(value))


def stored_json(name: str, value: object, limit: int) -> str:
    """Returns the JSON of a result or of progress, whose limit counts the bytes that Go stores."""
    result = json.dumps(value, allow_nan=False, separators=(",", ":"), ensure_ascii=False)
    encoded = result.encode(errors="backslashreplace")  # which writes a surrogate as JSON does
    size = len(encoded) + ESCAPE_GROWTH * sum(map(encoded.count, b"<>&"))
    if size > limit:
        raise ValueError(f"the {name} has {size} bytes as stored; the limit is {limit}")
    return encoded.decode()


def text(name: str, value: str) -> str:
    """Returns a JSON string."""
    if not isinstance(value, str):
        raise TypeError(f"{name}={value!r} must be a str")
    value.encode()  # refuses a lone surrogate, which the agent would replace
    return to_json(value)


def duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{math.ceil(min(seconds, SECONDS_MAX) * 1000)}ms"


def period(name: str, value: float | None) -> str | None:
    """Is duration for an argument that a caller could take for a switch."""
    if value is None:
        return None
    if isinstance(value, bool):
        raise TypeError(f"{name}={value!r} must be a number of seconds, such as 3600")
    return duration(seconds(name, value))


def integer(name: str, value: int) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{name}={value!r} must be an int")
    return int(value)


def flag(name: str, value: bool) -> str | None:
    """Refuses other values, because "false" would count as true."""
    if value not in (True, False, None):
        raise TypeError(f"{name}={value!r} must be True or False")
    return "true" if value else None


def job_params(
    *, delay: float = 0, at: datetime.datetime | None = None, group: str | None, tenant: str | None, priority: int | None,
    attempts: float | None, keep_result: float | None = None, timeout: float | None, headers: Mapping[str, str] | None,
    key: str | None = None, until: str | None = None, replace: bool = False, max_length: int | None = None,
) -> Params:
    """Returns the options of a new job. Those without a default are in every call that adds jobs."""
    return {
        "delay": duration(seconds("delay", delay) or None),
        "at": timestamp(at),
        "group": group,
        "tenant": identifier("tenant", tenant),
        "priority": priority,
        "key": identifier("key", key),
        "until": until,
        "replace": flag("replace", replace),
        "attempts": _attempts(attempts),
        "keep-result": period("keep_result", keep_result),
        "timeout": period("timeout", timeout),
        "max-length": max_length,
        "header": pairs(headers),
    }


def _attempts(attempts: float | None) -> str | None:
    try:
        return None if attempts is None else str(min(attempts, ATTEMPTS_MAX))
    except TypeError:
        raise TypeError(f"attempts={attempts!r} must be an int, or math.inf") from None


def group_params(group: str, max_age: float | None) -> Params:
    """Refuses a missing group, which would turn consume into work."""
    if group is None:
        raise TypeError("group=None must be a str")
    return {"group": group, "max-age": duration(max_age)}


def timestamp(at: datetime.datetime | None, name: str = "at") -> str | None:
    """Refuses a time without a zone, which could be either local or UTC."""
    if at is None:
        return None
    if not isinstance(at, datetime.datetime):
        raise TypeError(f"{name}={at!r} must be a datetime")
    if at.utcoffset() is None:
        raise ValueError(f"{name}={at!r} must have a time zone; for local time, pass {name}.astimezone()")
    return at.astimezone(datetime.timezone.utc).isoformat()


def identifier(name: str, value: str | None) -> str | None:
    """Refuses an object, whose text may differ between two calls, or be the same for two objects."""
    if isinstance(value, bool) or value is not None and not isinstance(value, (str, int)):
        raise TypeError(f"{name}={value!r} must be a str")
    return value


def required(name: str, value: str) -> str:
    """Is identifier for an argument whose absence would widen the request."""
    if identifier(name, value) is None:
        raise TypeError(f"{name}=None must be a str")
    return value if isinstance(value, str) else str(value)


def job_id(id: str) -> str:
    if not isinstance(id, str):
        raise TypeError(f"id={id!r} must be the str that enqueue has returned")
    return id


def pairs(headers: Mapping[str, str] | None) -> list[str] | None:
    if not headers:
        return None
    if not hasattr(headers, "items"):
        raise TypeError(f"headers={headers!r} must be a dict")
    return [_pair(name, value) for name, value in headers.items()]


def _pair(name: str, value: str) -> str:
    """Refuses a name that would not arrive as it is. The agent checks what it can see."""
    if not isinstance(name, str):
        raise TypeError(f"the name of header {name!r} must be a string")
    if ":" in name:
        raise ValueError(f"the name of header {name!r} must have no colon")
    if any("\ud800" <= character <= "\udfff" for character in name):
        raise ValueError(f"the name of header {name!r} must have no surrogate")
    return ":".join([name, f"{value}"])  # formatting would turn a member of a (str, Enum) into "Class.MEMBER"
