"""The client whose calls block."""

from __future__ import annotations

import datetime
import threading
import time
from typing import Any, Generator, Mapping

from . import _jobs, _requests
from ._base import BaseAgent
from ._hold import Hold, Message, check_reentry
from ._http import Request
from ._info import JobInfo
from ._stop import NEVER, Stop
from ._subscription import Subscription
from ._work import Handler


class Agent(BaseAgent):
    """A client of "latchkey agent". Threads may share it, and it may be forked or pickled. All durations are in seconds.

    url is http://HOST:PORT, https://HOST:PORT or unix://PATH; the default is $LATCHKEY_AGENT_URL, or else
    http://127.0.0.1:2391. The default token is $LATCHKEY_AGENT_TOKEN. cacert is the path of a PEM file with the CA of the
    agent's certificate; the default is $LATCHKEY_AGENT_CACERT, or else the system's roots.

    timeout limits enqueue, publish, get, cancel and set_tenant_limits, with their repetitions. It does not limit a release or a
    job's completion. Those are repeated for as long as the agent keeps the hold, up to 100 times, which can take timeout plus
    four minutes.

    TLS:

    - The CA file replaces the system's roots, and is read for each new connection. From 3.13, Python requires keyUsage in a CA.
    - A certificate that is untrusted, expired or for another host raises Refused. If the Agent has connected before, the error
      is Unavailable instead, so workers wait for a renewal.

    Locks, leaderships and jobs:

    - A background thread keeps each of them. This machine's clock need not agree with the agent's, and the two may drift.
    - If the machine is suspended beyond the agent's promise, they are lost within 250 ms of waking. Setting the wall clock
      forward beyond the promise has the same effect. A smaller step ends no hold, and a backward step lengthens no promise.
    - A killed program keeps them for up to 10 s, or 15 s if the agent has a longer --ttl.
    - A program that keeps the GIL for 20 s loses its locks and leaderships. A handler that keeps the GIL keeps its job until
      the job's timeout, or else for 30 minutes.

    Forks and pickling, as by uWSGI, Gunicorn and multiprocessing:

    - Each process makes its own connections. A pickled Agent contains its token.
    - A lock, leadership or job stays with its process, and cannot be pickled. In a forked child, check raises Lost, a release
      does nothing, and lost never changes. So the parent must stop a child that works for it.
    - A subscription continues in both processes, and each process gets every message.
    - With https, a child can inherit a lock of OpenSSL from another thread, and hang. The client prevents that for its
      handshakes, but not for a thread's start or end. Fork before the first call, or use the start method spawn or forkserver.
    - A child that is forked under asyncio needs its own event loop, and must end with os._exit, as the children of
      multiprocessing do. Otherwise the child closes the inherited loop, and no thread can wake the parent's loop any more.
    - After os.fork, the child closes the inherited connections at once. After a fork in C, as in uWSGI, the child closes them
      when it first uses the client. If the parent dies before then, its connections stay open. The agent then treats the parent
      as a caller that hangs, and frees the parent's locks and jobs later.
    """

    def lock(self, name: str, *, wait: float | None = None) -> Hold:
        """Returns once the lock is held. After wait it raises Held, or Unavailable in an outage; 0 tries once.

        Without wait, it raises Unavailable if its thread holds another lock, a full agent has refused it for timeout, and the
        process has gained or released no lock in that time.
        """
        return self._hold(_requests.lock(name), wait)

    def lead(self, name: str, value: object = "", *, wait: float | None = None) -> Hold:
        """Returns once the caller leads. As in Go, a value that is str or bytes is stored unchanged, and others as JSON."""
        return self._hold(_requests.lead(name, value), wait)

    def enqueue(
        self, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
        max_length: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
        at: datetime.datetime | None = None, key: str | None = None, until: _requests.Until | None = None, replace: bool = False,
        attempts: float | None = None, keep_result: float | None = None, tenant: str | None = None,
    ) -> str:
        """Adds a job once, and returns its id. The value is sent as JSON, unless it is bytes.

        The jobs of a group run one at a time, in order. A queue with max_length jobs raises Full. For ten minutes, another
        call with the same idempotency_key adds nothing. A header's name must have no colon, NUL or surrogate.

        - delay or at makes the job wait. at needs a time zone.
        - key is the job's unique key. While another job has the key, the call raises Duplicate, or with replace=True cancels
          that job. The key is free when the job is done or dead, or with until="start" when the job starts.
        - attempts is the number of failures that make the job a dead letter; math.inf means no limit. The default is
          20, and no limit for a job with a group.
        - keep_result is how long get and wait find the job's outcome after its end.
        - tenant says whose job it is. Tenants take turns, and a tenant's jobs run in any order. It excludes group.

        A job has one unique key, so key excludes idempotency_key. A request with a key is not sent again if it may have been
        applied: the call raises Uncertain.
        """
        request = _requests.enqueue(
            queue, value, delay=delay, at=at, group=group, priority=priority, key=key, until=until, replace=replace,
            attempts=attempts, keep_result=keep_result, max_length=max_length, headers=headers, tenant=tenant,
        )
        return self._add(request, idempotency_key, time.monotonic() + self._timeout)

    def get(self, queue: str, id: str) -> JobInfo:
        """Returns a job's state, and its result once it is done. It raises NotFound if nothing is kept of the job."""
        return _jobs.get(self._transport, _requests.get(queue, id), time.monotonic() + self._timeout, NEVER)

    def wait(self, queue: str, id: str, *, timeout: float | None = None) -> Any:
        """Waits for a job that was enqueued with keep_result, through any outage. It returns the job's result, or None.

        It raises Dead for a dead letter, and NotFound if the job was canceled or no result is kept. After timeout it raises
        Pending; 0 looks once, and any other timeout lasts at least 0.5 s. In an outage it raises Unavailable, about 5 s later.
        """
        return _jobs.wait(self._transport, _requests.wait(queue, id), timeout, NEVER)

    def cancel(self, queue: str, id: str | None = None, *, key: str | None = None) -> bool:
        """Removes the job that has an id or a unique key, and returns whether there was one.

        A running handler loses the job, which is then neither completed, retried nor repeated. A job that is due can still
        start just afterwards. The request is not sent again if it may have been applied: the call raises Uncertain.
        """
        return _jobs.cancel(self._transport, _requests.cancel(queue, id, key), time.monotonic() + self._timeout, NEVER)

    def set_tenant_limits(
        self, queue: str, *, running: int = 0, per_second: float = 0, burst: int = 0, tenant: str = _requests.EACH_TENANT,
    ) -> None:
        """Replaces the limits of each tenant of a queue, which hold for all workers together. 0 is no limit.

        running limits a tenant's jobs at once, and per_second the attempts that begin. burst of those may begin at once.
        With tenant, that tenant gets limits of its own, which replace all those of the queue. After Uncertain, call it again.
        """
        request = _requests.limit(queue, running, per_second, burst, tenant)
        _jobs.limit(self._transport, request, time.monotonic() + self._timeout, NEVER)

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

        A return completes the job. An exception fails the attempt; see also Discard and Retry. For a result, see
        Delivery.set_result.

        To return a future, of concurrent.futures or asyncio, is the same as to wait for it in the handler. The job ends with
        the future, and counts against concurrency until then, even after a loss or a stop. A canceled future fails the
        attempt, and so does a returned coroutine, which needs AsyncAgent. Any other returned value is ignored. A loss does
        not cancel the future, so its work should call the job's check before each step.

        A stopping agent grants locks only to processes that a handler may be waiting for, such as the handler's children. If a
        handler waits for another program that takes a lock, start that program with LATCHKEY_AGENT_WORKER=1.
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
        return self._acquire(request, wait, threading.current_thread())
