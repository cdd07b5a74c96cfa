"""The blocking calls that name a job by its id or its unique key, or that limit tenants."""

from __future__ import annotations

import json
import math
import re
import time
from typing import Callable

from ._errors import Dead, Pending, Unavailable, Uncertain, seconds
from ._http import GRACE, SILENCE, Request, Transport, duration, log, persist
from ._info import JobInfo, parse_info
from ._requests import action
from ._stop import Stop

WAIT_MAX = 30.0  # seconds after which a caller that waits asks again, and so learns of an outage
ID_START = "[0-9a-f]{4}-[0-9a-f]{2}-[0-9a-f]{16}"  # how a job's id begins; it is only used for a warning


def enqueue_with_key(transport: Transport, request: Request, deadline: float, stop: Stop) -> str:
    return str(json.loads(_write_once(transport, request, deadline, stop))["id"])


def cancel(transport: Transport, request: Request, deadline: float, stop: Stop) -> bool:
    removed = bool(json.loads(_write_once(transport, request, deadline, stop))["removed"])
    id = request.params["id"]
    if not removed and isinstance(id, str) and not re.match(ID_START, id):
        log.warning("latchkey: cancel: %r is not a job's id; for a unique key, pass key=", id)
    return removed


def limit(transport: Transport, request: Request, deadline: float, stop: Stop) -> None:
    _write_once(transport, request, deadline, stop)


def get(transport: Transport, request: Request, deadline: float, stop: Stop) -> JobInfo:
    def attempt() -> bytes:
        return transport.open(request, max(deadline - time.monotonic(), GRACE), stop).rest()

    return parse_info(_read(request, attempt, deadline, stop))


def wait(transport: Transport, request: Request, timeout: float | None, stop: Stop) -> object:
    deadline = math.inf if timeout is None else time.monotonic() + seconds("timeout", timeout)
    job = f"job {request.params['id']} of queue {request.name!r}"

    def attempt() -> bytes:
        """Returns nothing if the job has not ended."""
        left = min(max(deadline - time.monotonic(), 0), WAIT_MAX)
        limited = request._replace(params={**request.params, "wait": duration(left)})
        return transport.open(limited, left + SILENCE, stop).rest()

    while not (body := _read(request, attempt, deadline, stop)):
        if time.monotonic() >= deadline:
            raise Pending(f"{job} has not ended within timeout={timeout}")
    info = parse_info(body)
    if info.state == "dead":
        raise Dead(f"{job} is a dead letter: {info.last_error}")
    return info.result


def _read(request: Request, attempt: Callable[[], bytes], deadline: float, stop: Stop) -> bytes:
    what = action(request)
    try:
        return persist(what, attempt, deadline=deadline, stop=stop, despite=(Unavailable, Uncertain))
    except Uncertain as error:  # a read changes nothing
        raise Unavailable(f"{what}: {error}") from error


def _write_once(transport: Transport, request: Request, deadline: float, stop: Stop) -> bytes:
    """Repeats only a request that had no effect. A second copy could run a job twice, or undo another caller's change."""
    what = action(request)

    def attempt() -> bytes:
        return transport.open(request, max(deadline - time.monotonic(), GRACE)).rest()

    try:
        return persist(what, attempt, deadline=deadline, stop=stop, despite=(Unavailable,))
    except Uncertain as error:
        raise Uncertain(f"{what} may have been applied: {error}; repeat the call if it is still wanted") from error
