"""What Agent and AsyncAgent share: their settings, and the blocking form of their calls."""

from __future__ import annotations

import contextlib
import json
import math
import os
import time
import uuid
from typing import TYPE_CHECKING, Any

from ._burst import Deadlock, watch
from ._drain import lock_headers, mark_children
from ._errors import LatchkeyError, Unavailable, Uncertain, seconds
from ._hold import Delivery, Hold
from ._http import GRACE, SILENCE, Request, Response, Transport, duration, persist
from ._jobs import enqueue_with_key
from ._requests import action, subject
from ._start import wait_for_subscriptions
from ._stop import NEVER, Stop
from ._work import Handler, work

if TYPE_CHECKING:
    from ._burst import Caller

TIMEOUT_MAX = 300.0  # half of the time for which the agent remembers an idempotency key
TAKE_WAIT = 30.0  # seconds after which an idle worker asks again, and so learns of an outage


class BaseAgent:
    def __init__(
        self, url: str | None = None, token: str | None = None, *, timeout: float = 30,
        cacert: str | os.PathLike[str] | None = None,
    ) -> None:
        if not 0 < timeout <= TIMEOUT_MAX:
            raise ValueError(f"timeout={timeout!r} must be above 0 and at most {TIMEOUT_MAX:.0f} seconds")
        url = url or os.environ.get("LATCHKEY_AGENT_URL") or "http://127.0.0.1:2391"
        token = token or os.environ.get("LATCHKEY_AGENT_TOKEN") or ""
        if not cacert and url.strip().lower().startswith("https://"):
            cacert = os.environ.get("LATCHKEY_AGENT_CACERT", "").strip()
        cacert = os.path.abspath(cacert) if cacert else ""  # the file is read again, maybe after a change of directory
        self._transport = Transport(url.strip(), token.lstrip("\ufeff").strip(), cacert)
        self._timeout = timeout

    def _acquire(self, request: Request, wait: float | None, caller: Caller, stop: Stop = NEVER) -> Hold:
        what = subject(request)
        deadline = math.inf if wait is None else time.monotonic() + seconds("wait", wait)

        def attempt() -> Hold:
            left = wait and max(deadline - time.monotonic(), 0.001)
            timeout = None if left is None else left + SILENCE
            params = {"wait": duration(left), "release": "explicit"}
            headers = lock_headers() if request.route == "lock" else {}  # a handler may have begun since the last attempt
            response = self._transport.open(request._replace(params=params, headers=headers), timeout, stop)
            return Hold(self._transport, response, self._first_line(response), what, self._timeout)

        patience = self._timeout if wait is None else math.inf
        watched = watch(attempt, caller, patience) if request.route == "lock" else attempt
        try:
            return persist(what, watched, deadline=deadline, stop=stop)
        except (Deadlock, Uncertain) as error:  # what the agent may have granted ends by itself
            raise Unavailable(f"{what}: {error}") from error

    def _add(self, request: Request, idempotency_key: str | None, deadline: float, stop: Stop = NEVER) -> str:
        """A stop prevents repetitions, and lets the request that was sent finish."""
        if request.route == "enqueue" and request.params["key"] is not None:
            if idempotency_key is not None:
                raise ValueError("key and idempotency_key cannot be combined: a job has one unique key")
            return enqueue_with_key(self._transport, request, deadline, stop)
        key = uuid.uuid4().hex if idempotency_key is None else idempotency_key
        if not isinstance(key, str):
            raise TypeError(f"idempotency_key={key!r} must be a str")
        keyed = request._replace(headers={"Idempotency-Key": key.encode().decode("latin-1")})  # sent as UTF-8
        if request.route == "publish":
            wait_for_subscriptions(self._transport, request.name, deadline, stop)
        what = action(request)
        sent = False  # by an attempt that may have been applied

        def attempt() -> str:
            nonlocal sent
            try:
                response = self._transport.open(keyed, max(deadline - time.monotonic(), GRACE))
                return str(json.loads(response.rest())["id"])
            except Uncertain:
                sent = True
                raise

        try:
            return persist(what, attempt, deadline=deadline, stop=stop, despite=(Unavailable, Uncertain))
        except LatchkeyError as error:
            if not sent:
                raise
            uncertain = Uncertain(f"{what} may have been applied: {error}; repeat it with idempotency_key={key!r}")
            uncertain.idempotency_key = key
            raise uncertain from error

    def _work(self, request: Request, handler: Handler, concurrency: int, stop: Stop) -> None:
        what = subject(request)
        request = request._replace(params={**request.params, "wait": duration(TAKE_WAIT), "release": "explicit"})
        request = request._replace(headers={"Latchkey-May-Block": "true"})  # a handler may keep the GIL

        def take() -> Delivery | None:
            response = self._transport.open(request, TAKE_WAIT + SILENCE, stop)
            if response.raw.status == 204:
                response.rest()
                return None
            return Delivery(self._transport, response, self._first_line(response), what, self._timeout)

        mark_children()
        work(lambda: persist(what, take, stop=stop), handler, concurrency, stop)

    def _first_line(self, response: Response) -> dict[str, Any]:
        """Reads the first line of a hold. It gives back what the agent has granted to a withdrawn request."""
        first: dict[str, Any] = json.loads(response.line(SILENCE))
        if not response.is_withdrawn:
            return first
        response.close()
        release = Request("release", first["receipt"])
        with contextlib.suppress(LatchkeyError):  # the hold then ends with its promise
            self._transport.open(release, GRACE).rest()
        raise Unavailable("the agent responded after the request was given up")
