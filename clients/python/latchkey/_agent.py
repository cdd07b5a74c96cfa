"""The calls of the client."""

from __future__ import annotations

import contextlib
import json
import math
import os
import threading
import time
import uuid
from typing import Callable, Generator, Mapping

from ._drain import lock_headers, mark_children
from ._errors import Gap, LatchkeyError, Unavailable, Uncertain, from_problem, seconds
from ._hold import Delivery, Hold, Message, check_reentry
from ._http import GRACE, Request, Response, Stopped, Transport, duration, never, persist
from ._work import Handler, work

TIMEOUT_MAX = 300.0  # half of the time for which the agent remembers an idempotency key
SILENCE = 15.0  # seconds that the agent may take beyond a wait, or between two lines of a subscription
TAKE_WAIT = 30.0  # seconds after which an idle worker asks again, and so learns of an outage


class Agent:
    """A client of "latchkey agent". Threads may share it, and it may be forked or pickled. All durations are in seconds.

    url is http://HOST:PORT, https://HOST:PORT or unix://PATH; the default is $LATCHKEY_AGENT_URL, or else
    http://127.0.0.1:2391. The default token is $LATCHKEY_AGENT_TOKEN. timeout limits an enqueue, a publish and a release,
    with their repetitions. cacert is a PEM file with the CA of the agent's certificate; the default is
    $LATCHKEY_AGENT_CACERT, or else the system's roots.
    """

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

    def lock(self, name: str, *, wait: float | None = None) -> Hold:
        """Returns once the lock is held. After wait it raises Held, or Unavailable in an outage; 0 tries once."""
        return self._acquire(Request("lock", name), f"lock {name!r}", wait)

    def lead(self, name: str, value: object = "", *, wait: float | None = None) -> Hold:
        """Returns once the caller leads. As in Go, a value that is str or bytes is stored unchanged, and others as JSON."""
        body = value.encode() if isinstance(value, str) else _encode(value)
        return self._acquire(Request("campaign", name, body=body), f"leadership {name!r}", wait)

    def enqueue(
        self, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
        max_length: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    ) -> str:
        """Adds a job once, and returns its id. The value is sent as JSON, unless it is bytes.

        The jobs of a group run one at a time, in order. A queue with max_length jobs raises Full. For ten minutes, another
        call with the same idempotency_key adds nothing.
        """
        request = Request("enqueue", queue, {
            "delay": duration(seconds("delay", delay)), "group": group, "priority": priority, "max-length": max_length,
            "header": _pairs(headers),
        }, _encode(value))
        return self._add(request, idempotency_key)

    def publish(
        self, topic: str, value: object, *, key: str | None = None, max_age: float | None = None,
        headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    ) -> str:
        """Publishes a message like enqueue, and returns its offset. A group handles the messages of a key in order.

        Here and below, max_age creates a missing topic that keeps its messages that long,
        or raises a lower age that a program has set.
        """
        request = Request("publish", topic, {"key": key, "max-age": duration(max_age), "header": _pairs(headers)}, _encode(value))
        return self._add(request, idempotency_key)

    def work(self, queue: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None) -> None:
        """Calls handler for each job, through any outage, until stop is set and the running calls have returned.

        A return completes the job. An exception fails the attempt; see also Discard and Retry.
        """
        self._work(Request("take", queue), f"queue {queue!r}", handler, concurrency, stop)

    def consume(
        self, topic: str, group: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None,
        max_age: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        request = Request("consume", topic, {"group": group, "max-age": duration(max_age)})
        self._work(request, f"topic {topic!r}", handler, concurrency, stop)

    def subscribe(
        self, topic: str, *, after: str | None = None, earliest: bool = False, stop: threading.Event | None = None,
        max_age: float | None = None,
    ) -> Generator[Message, None, None]:
        """Yields each message once, through any outage, until stop is set. It raises Gap if some may be missing.

        It starts behind the position after, or else with the oldest message if earliest is set, or else with those that
        are published once this call has returned.
        """
        request = Request("subscribe", topic, {"from": "earliest" if earliest else "latest", "max-age": duration(max_age)})
        stopped = stop.is_set if stop else never
        if not after:
            with contextlib.suppress(Stopped):
                response, after = self._subscribe(request, stopped)
                response.close()
        return self._follow(request, after or "", stopped)

    def _acquire(self, request: Request, what: str, wait: float | None) -> Hold:
        deadline = math.inf if wait is None else time.monotonic() + seconds("wait", wait)
        if wait != 0:
            check_reentry(self._transport, what)

        def attempt() -> Hold:
            left = wait and max(deadline - time.monotonic(), 0.001)
            timeout = None if left is None else left + SILENCE
            params = {"wait": duration(left), "release": "explicit"}
            headers = lock_headers() if request.route == "lock" else {}  # a handler may have begun since the last attempt
            response = self._transport.open(request._replace(params=params, headers=headers), timeout)
            return Hold(self._transport, response, json.loads(response.line(SILENCE)), what, self._timeout)

        try:
            return persist(what, attempt, deadline=deadline)
        except Uncertain as error:  # what the agent may have granted ends by itself
            raise Unavailable(f"{what}: {error}") from error

    def _add(self, request: Request, key: str | None) -> str:
        key = uuid.uuid4().hex if key is None else key
        if not isinstance(key, str):
            raise TypeError(f"idempotency_key={key!r} must be a str")
        keyed = request._replace(headers={"Idempotency-Key": key.encode().decode("latin-1")})  # sent as UTF-8
        what = f"{request.route} to {request.name!r}"
        deadline = time.monotonic() + self._timeout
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
            return persist(what, attempt, deadline=deadline, despite=(Unavailable, Uncertain))
        except LatchkeyError as error:
            if not sent:
                raise
            uncertain = Uncertain(f"{what} may have been applied: {error}; repeat it with idempotency_key={key!r}")
            uncertain.idempotency_key = key
            raise uncertain from error

    def _work(self, request: Request, what: str, handler: Handler, concurrency: int, stop: threading.Event | None) -> None:
        request = request._replace(params={**request.params, "wait": duration(TAKE_WAIT), "release": "explicit"})
        request = request._replace(headers={"Latchkey-May-Block": "true"})  # a handler may keep the GIL

        def take(stopped: Callable[[], bool]) -> Delivery | None:
            response = self._transport.open(request, TAKE_WAIT + SILENCE, stopped)
            if response.raw.status == 204:
                response.rest()
                return None
            first = json.loads(response.line(SILENCE))
            return Delivery(self._transport, response, first, what, self._timeout)

        mark_children()
        work(lambda stopped: persist(what, lambda: take(stopped), stopped=stopped), handler, concurrency, stop)

    def _subscribe(self, request: Request, stopped: Callable[[], bool]) -> tuple[Response, str]:
        """Returns an open subscription, and the position at which it starts."""

        def attempt() -> tuple[Response, str]:
            response = self._transport.open(request, SILENCE, stopped)
            return response, _read_event(response)["id"]

        return persist(f"subscribe to {request.name!r}", attempt, stopped=stopped)

    def _follow(self, request: Request, position: str, stopped: Callable[[], bool]) -> Generator[Message, None, None]:
        with contextlib.suppress(Stopped):
            while True:
                response, _ = self._subscribe(request._replace(headers={"Last-Event-ID": position}), stopped)
                with contextlib.closing(response), contextlib.suppress(Unavailable, Uncertain):
                    while not stopped():
                        event = _read_event(response)
                        position = event.get("id", position)
                        if message := _message(event):
                            yield message
                time.sleep(0.1)


def _encode(value: object) -> bytes:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    return json.dumps(value, allow_nan=False, separators=(",", ":")).encode()


def _pairs(headers: Mapping[str, str] | None) -> list[str]:
    for name in headers or {}:
        if ":" in name:
            raise ValueError(f"the name of header {name!r} must have no colon")
    return [f"{name}:{value}" for name, value in (headers or {}).items()]


def _read_event(response: Response) -> dict[str, str]:
    """Returns the fields of the next Server-Sent Event, which may be only a comment."""
    fields = {}
    while line := response.line(SILENCE).decode().rstrip("\n"):
        name, _, value = line.partition(": ")
        fields[name] = value
    return fields


def _message(event: dict[str, str]) -> Message | None:
    kind = event.get("event")
    if kind == "error":
        problem = json.loads(event["data"])
        if problem["status"] == 404:  # the next request creates the topic and finds the gap, or is refused
            raise Unavailable(problem["detail"])
        raise from_problem(problem)
    if kind == "gap":
        gap = Gap(json.loads(event["data"])["cause"])
        gap.position = event["id"]
        raise gap
    return Message(json.loads(event["data"]), event["id"]) if kind == "message" else None
