"""The client whose calls block."""

from __future__ import annotations

import functools
import threading
from typing import TYPE_CHECKING, Any, Callable, Coroutine, TypeVar

from . import _calls, _subscription
from ._base import BaseAgent
from ._claim import Claim
from ._hold import Hold
from ._inbox import Inbox, run
from ._requests import group_params
from ._work import Handler, work
from ._worker import Worker

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

T = TypeVar("T")


def _blocking(call: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, T]:
    @functools.wraps(call)
    def blocking(*args: P.args, **kwargs: P.kwargs) -> T:
        return run(call(*args, **kwargs))

    return blocking


class Agent(BaseAgent):
    """A client of "latchkey agent". Threads may share it, and it may be forked or pickled. All durations are in seconds.

    url is http://HOST:PORT, https://HOST:PORT or unix://PATH; the default is $LATCHKEY_AGENT_URL, or else
    http://127.0.0.1:2391. The default token is $LATCHKEY_AGENT_TOKEN. cacert is the path of a PEM file with the CA of the
    agent's certificate; the default is $LATCHKEY_AGENT_CACERT, or else the system's roots.

    timeout limits enqueue, publish, get, cancel and set_tenant_limits, with their repetitions.

    In one process, all Agents with the same url, token and cacert share one connection and its thread. The first call opens
    the connection, and it closes after 60 s without calls and holds. If it breaks, all of its holds are lost.

    TLS:

    - The CA file replaces the system's roots, and is read for each new connection. From 3.13, Python requires keyUsage in a CA.
    - A certificate that is untrusted, expired or for another host raises Refused. If the program has connected before, the
      error is Unavailable instead, so workers wait for a renewal.

    Locks, leaderships and jobs:

    - The connection's thread keeps them. This machine's clock need not agree with the agent's, and the two may drift.
    - If the machine is suspended beyond the agent's promise, check waits for a new one. Without it, they are lost within 300 ms.
    - A killed program keeps them for up to 10 s, or 15 s if the agent has a longer --ttl.
    - A program that keeps the GIL for 20 s loses its locks and leaderships, and the jobs that it has not started. A handler
      that keeps the GIL keeps its job until the job's timeout, or else for 30 minutes.

    Forks and pickling, as by uWSGI, Gunicorn and multiprocessing:

    - Each process makes its own connection. A pickled Agent contains its token.
    - A lock, leadership or job stays with its process, and cannot be pickled. In a forked child, check raises Lost, a release
      does nothing, and lost never changes. So the parent must stop a child that works for it.
    - A subscription continues in both processes, and each process gets every message.
    - With https, a child can inherit a lock of OpenSSL from another thread, and hang. The client prevents that for its reads
      and writes, but not for a thread's end. Fork before the first call, or use the start method spawn or forkserver.
    - A child that is forked under asyncio needs its own event loop, and must end with os._exit, as the children of
      multiprocessing do. Otherwise the child closes the inherited loop, and no thread can wake the parent's loop any more.
    - In uWSGI's master, the connection and its thread end with the last call or hold. A fork during one can hang the child.
    - After os.fork, the child closes the inherited connection at once. After a fork in C, as in uWSGI, the child closes it
      when it first uses the client. If the parent dies before then, its connection stays open. The agent then treats the parent
      as a caller that hangs, and frees the parent's locks and jobs later.
    """

    _inbox = Inbox

    enqueue = _blocking(_calls.enqueue)
    get = _blocking(_calls.get)
    wait = _blocking(_calls.wait)
    cancel = _blocking(_calls.cancel)
    set_tenant_limits = _blocking(_calls.set_tenant_limits)
    publish = _blocking(_calls.publish)
    subscribe = _subscription.subscribe

    def lock(self, name: str, *, wait: float | None = None, owner: str | None = None, info: str | None = None) -> Hold:
        """Returns once the lock is held. After wait it raises Held, or Unavailable in an outage; 0 tries once.

        Operators see the holder's host and process, or else owner, and info as a note.
        """
        return _acquire(Claim.lock(self, name, wait, owner, info))

    def lead(self, name: str, value: object = "", *, wait: float | None = None) -> Hold:
        """Returns once the caller leads. As in Go, a value that is str or bytes is stored unchanged, and others as JSON."""
        return _acquire(Claim.lead(self, name, value, wait))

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
        work(Worker(self._link, queue, {}, concurrency, Inbox(stop)), handler)

    def consume(
        self, topic: str, group: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None,
        max_age: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        work(Worker(self._link, topic, group_params(group, max_age), concurrency, Inbox(stop)), handler)


def _acquire(claim: Claim) -> Hold:
    claim.check_reentry()
    try:
        run(claim.acquire())
        return Hold(claim)
    except BaseException:
        claim.withdraw()
        raise
