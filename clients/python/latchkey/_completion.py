"""What a handler adds to its job's completion."""

from __future__ import annotations

import datetime

from ._errors import Refused, seconds
from ._http import duration
from ._requests import timestamp, to_json, unique_key

RESULT_BYTES_MAX = 1 << 20
ESCAPE_GROWTH = 5  # bytes that Go's JSON adds for each <, > and &


class Completion:
    """Checks its arguments at once, so that a handler gets the error at its own call."""

    def __init__(self, is_job: bool) -> None:
        self.result = b""
        self._is_job = is_job
        self._repeat: dict[str, str | None] = {}

    def params(self) -> dict[str, str | None]:
        """Returns no parameter for a plain completion, which every agent accepts."""
        return {**self._repeat, "result": "body"} if self.result else self._repeat

    def set_result(self, value: object) -> None:
        if not self._is_job:
            raise Refused("a message has no result; only a job has one")
        result = to_json(value, ensure_ascii=False)
        size = len(result) + ESCAPE_GROWTH * sum(map(result.count, b"<>&"))
        if size > RESULT_BYTES_MAX:
            raise ValueError(f"the result has {size} bytes as stored; the limit is {RESULT_BYTES_MAX}")
        self.result = result

    def repeat(self, delay: float | None, at: datetime.datetime | None, key: str | None) -> None:
        if not self._is_job:
            raise Refused("a message cannot be repeated; enqueue a job instead")
        if (delay is None) == (at is None):
            raise TypeError("repeat needs either delay= or at=")
        if key == "":
            raise ValueError("key must not be empty")
        self._repeat = {
            "delay": None if delay is None else duration(seconds("delay", delay)),
            "at": timestamp(at),
            "key": unique_key(key),
        }
