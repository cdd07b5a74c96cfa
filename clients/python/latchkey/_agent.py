"""The client whose calls block."""

from __future__ import annotations

import threading
import time
from typing import Generator, Mapping

from . import _requests
from ._base import BaseAgent
from ._hold import Hold, Message, check_reentry
from ._http import Request
from ._stop import NEVER, Stop
from ._subscription import Subscription
from ._work import Handler


class Agent(BaseAgent):
    """A client of "latchkey agent". Threads may share it, and it may be forked or pickled. All durations are in seconds.

    url is http://HOST:PORT, https://HOST:PORT or unix://PATH; the default is $LATCHKEY_AGENT_URL, or else
    http://127.0.0.1:2391. The default token is $LATCHKEY_AGENT_TOKEN. timeout limits an enqueue, a publish and a release,
    with their repetitions. cacert is a PEM file with the CA of the agent's certificate; the default is
    $LATCHKEY_AGENT_CACERT, or else the system's roots.
    """

    def lock(self, name: str, *, wait: float | None = None) -> Hold:
        """Returns once the lock is held. After wait it raises Held, or Unavailable in an outage; 0 tries once."""
        return self._hold(_requests.lock(name), wait)

    def lead(self, name: str, value: object = "", *, wait: float | None = None) -> Hold:
        """Returns once the caller leads. As in Go, a value that is str or bytes is stored unchanged, and others as JSON."""
        return self._hold(_requests.lead(name, value), wait)

    def enqueue(
        self, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
        max_length: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    ) -> str:
        """Adds a job once, and returns its id. The value is sent as JSON, unless it is bytes.

        The jobs of a group run one at a time, in order. A queue with max_length jobs raises Full. For ten minutes, another
        call with the same idempotency_key adds nothing.
        """
        request = _requests.enqueue(queue, value, delay, group, priority, max_length, headers)
        return self._add(request, idempotency_key, time.monotonic() + self._timeout)

    def publish(
        self, topic: str, value: object, *, key: str | None = None, max_age: float | None = None,
        headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    ) -> str:
        """Publishes a message like enqueue, and returns its offset. A group handles the messages of a key in order.

        Here and below, max_age creates a missing topic that keeps its messages that long,
        or raises a lower age that a program has set.
        """
        request = _requests.publish(topic, value, key, max_age, headers)
        return self._add(request, idempotency_key, time.monotonic() + self._timeout)

    def work(self, queue: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None) -> None:
        """Calls handler for each job, through any outage, until stop is set and the running calls have returned.

        A return completes the job. An exception fails the attempt; see also Discard and Retry.
        """
        self._work(_requests.work(queue), handler, concurrency, Stop(stop))

    def consume(
        self, topic: str, group: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None,
        max_age: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        self._work(_requests.consume(topic, group, max_age), handler, concurrency, Stop(stop))

    def subscribe(
        self, topic: str, *, after: str | None = None, earliest: bool = False, stop: threading.Event | None = None,
        max_age: float | None = None,
    ) -> Generator[Message, None, None]:
        """Yields each message once, through any outage, until stop is set. It raises Gap if some may be missing.

        It starts behind the position after, or else with the oldest message if earliest is set, or else with those that
        are published once this call has returned.
        """
        request = _requests.subscribe(topic, earliest, max_age)
        subscription = Subscription(self._transport, request, after, Stop(stop) if stop else NEVER)
        subscription.start()
        return subscription.messages()

    def _hold(self, request: Request, wait: float | None) -> Hold:
        if wait != 0:
            check_reentry(self._transport, _requests.subject(request))
        return self._acquire(request, wait)
