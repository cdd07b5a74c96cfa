"""The client whose calls block."""

from __future__ import annotations

import threading
from typing import Generator

from . import _barrier, _batch, _batch_status, _bulk, _calls, _claim, _cron, _listing, _rate, _subscription, _tenants
from ._base import BaseAgent
from ._collector import Collector
from ._delivery import Delivery
from ._hold import Hold, Permit, acquiring
from ._inbox import Inbox, blocking
from ._info import JobInfo
from ._reader import iterate, iterating
from ._requests import group_params
from ._watch import Watch
from ._work import Handler, ManyHandler, check_handler, work, work_many
from ._worker import new_worker


class Agent(BaseAgent):
    """A client of "latchkey agent". Threads may share it, and it may be forked or pickled. All durations are in seconds.

    url is http://HOST:PORT, https://HOST:PORT or unix://PATH; the default is $LATCHKEY_AGENT_URL, or else
    http://127.0.0.1:2391. The default token is $LATCHKEY_AGENT_TOKEN. cacert is the path of a PEM file with the CA of the
    agent's certificate; the default is $LATCHKEY_AGENT_CACERT, or else the system's roots.

    timeout limits each call that is not a wait, such as enqueue, publish and get, with its repetitions.

    In one process, all Agents with the same url, token and cacert share one connection and its thread, and one more for
    each ttl in use. The first call opens a connection, and it closes after 60 s without calls and holds. If it breaks, all of
    its holds are lost.

    TLS:

    - The CA file replaces the system's roots, and is read for each new connection. From 3.13, Python requires keyUsage in a CA.
    - A certificate that is untrusted, expired or for another host raises Refused. If the program has connected before, the
      error is Unavailable instead, so workers wait for a renewal.

    Locks, leaderships and jobs:

    - The connection's thread keeps them. This machine's clock need not agree with the agent's, and the two may drift.
    - If the machine is suspended beyond the agent's promise, check waits for a new one. Without it, they are lost within 300 ms.
    - A killed program keeps them for up to 10 s, or 15 s if the agent has a longer --ttl.
    - A program that keeps the GIL for 20 s, or for a longer ttl, loses its locks and leaderships. It loses the jobs that it has
      not started after 15 s. A handler that keeps the GIL keeps its job until the job's timeout, or else for 30 minutes.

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

    enqueue = blocking(_calls.enqueue)
    get = blocking(_calls.get)
    wait = blocking(_calls.wait)
    cancel = blocking(_calls.cancel)
    publish = blocking(_calls.publish)
    enqueue_many = blocking(_bulk.enqueue_many)
    cron = blocking(_cron.cron)
    forget_cron = blocking(_cron.forget_cron)
    next_tick = blocking(_cron.next_tick)
    set_tenant_limits = blocking(_tenants.set_tenant_limits)
    reset_tenant_limits = blocking(_tenants.reset_tenant_limits)
    pause_tenant = blocking(_tenants.pause_tenant)
    resume_tenant = blocking(_tenants.resume_tenant)
    tenants = blocking(_tenants.tenants)
    limit = blocking(_rate.limit)
    batch_status = blocking(_batch_status.batch_status)
    wait_batch = blocking(_batch_status.wait_batch)
    wait_gate = blocking(_barrier.wait_gate)
    items = iterating(_listing.items)
    subscribe = _subscription.subscribe

    lock = acquiring(_claim.lock, Hold)
    read_lock = acquiring(_claim.read_lock, Hold)
    write_lock = acquiring(_claim.write_lock, Hold)
    lead = acquiring(_claim.lead, Hold)
    semaphore = acquiring(_claim.semaphore, Permit)
    barrier = acquiring(_barrier.barrier, _barrier.Party)
    batch = acquiring(_batch.batch, _batch.Batch)

    def work(
        self, queue: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None,
        ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Calls handler for each job, through any outage, until stop is set and the running calls have returned.

        A return completes the job. An exception fails the attempt; see also Discard and Retry. For a result, see
        Delivery.set_result.

        To return a future, of concurrent.futures or asyncio, is the same as to wait for it in the handler. The job ends with
        the future, and counts against concurrency until then, even after a loss or a stop. A canceled future fails the
        attempt, and so does a returned coroutine, which needs AsyncAgent. Any other returned value is ignored. A loss does
        not cancel the future, so its work should call the job's check before each step.

        A stopping agent grants locks only to processes that a handler may be waiting for, such as the handler's children. If a
        handler waits for another program that takes a lock, start that program with LATCHKEY_AGENT_WORKER=1.

        ttl is that of lock. timeout limits each attempt at a job that has no timeout of its own.
        """
        work(new_worker(self, queue, {}, concurrency, stop, ttl, timeout), handler)

    def work_many(
        self, queue: str, handler: ManyHandler, *, size: int, wait: float = 1, concurrency: int = 1,
        stop: threading.Event | None = None, ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Is work for lists of jobs. It calls handler when size jobs have arrived, or wait after the first.

        A return or an exception applies to all of the jobs, except those whose fail was called. A lost job ignores
        set_result, set_progress and repeat. If its Lost ends the handler, the others go back without a failed attempt.
        """
        work_many(Collector(self, queue, size, wait, concurrency, stop, ttl, timeout), handler)

    def consume(
        self, topic: str, group: str, handler: Handler, *, concurrency: int = 1, stop: threading.Event | None = None,
        max_age: float | None = None, ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        work(new_worker(self, topic, group_params(group, max_age), concurrency, stop, ttl, timeout), handler)

    def follow_up(
        self, set: str, on_success: Handler, on_failure: Handler, *, concurrency: int = 1, stop: threading.Event | None = None,
        ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Is work for the batches of a set that have ended. A job's value is the batch's data, and its batch the status."""
        check_handler(on_success)
        check_handler(on_failure)
        worker = new_worker(self, set, _batch.FOLLOW_UP, concurrency, stop, ttl, timeout)
        work(worker, _batch.by_outcome(on_success, on_failure))

    def batch_of(self, set: str, job: Delivery) -> _batch.JobBatch:
        """Returns the batch that a running job belongs to, so that its handler can add jobs."""
        return _batch.JobBatch(set, job)

    def watch(self, queue: str, id: str, *, stop: threading.Event | None = None) -> Generator[JobInfo, None, None]:
        """Yields a job's state and its changes until its end, through any outage. A slow reader skips changes."""
        return iterate(Watch(self, queue, id), stop)
