"""The client for asyncio."""

from __future__ import annotations

import asyncio

from . import _async_subscription, _barrier, _batch, _batch_status, _bulk, _calls, _claim, _cron, _listing, _rate, _tenants
from ._async_barrier import AsyncParty
from ._async_batch import AsyncBatch, AsyncJobBatch
from ._async_hold import AsyncHold, AsyncPermit, entering
from ._async_inbox import LoopInbox, check_stop
from ._async_reader import AsyncReader, iterating
from ._async_work import AsyncDelivery, AsyncHandler, AsyncManyHandler, AsyncManyWorker, AsyncWorker, check_handler
from ._base import BaseAgent
from ._collector import Collector
from ._info import JobInfo
from ._requests import group_params
from ._watch import Watch
from ._worker import new_worker


class AsyncAgent(BaseAgent):
    """Agent for asyncio, with the same arguments and errors. Any call may be canceled.

    Tasks and event loops may share it, and it may be forked or pickled by the rules of Agent. It needs no closing.

    Use async with for the locks, semaphore, lead, barrier and batch, and async for over subscribe, watch and items. Await the
    other calls except batch_of, a hold's release and to_thread, and a job's progress. stop, lost and stopping are
    asyncio.Events. check, set_result, set_progress, fail and repeat need no await. A job's enqueue and a batch's add and
    add_all start at the call, and may be awaited.

    What a cancellation does:

    - A wait for a hold, a gate or a rate's permits ends at the agent, and nothing stays held.
    - A block releases its lock or leadership when the body has ended, including its finally clauses.
    - A canceled block leaves its batch unsealed, or breaks its barrier. Once the body has ended, the seal or leave goes on.
    - The to_thread of a hold, job or message waits for its function, and then raises the cancellation. If that call is in
      another task, as with gather, the block or handler can end first. The release or completion still waits for the function.
    - work and consume cancel their handlers and await them. The jobs go back without counting an attempt. To let the handlers
      finish, set stop instead.
    - An enqueue, enqueue_many, publish or cancel may have been applied. To repeat one that adds work, give both calls the
      same idempotency_key or key.
    - A wait for a result ends, and leaves its job in the queue.
    - A read of a subscription loses nothing. The next read continues after the last message.
    - A canceled task waits at most 0.5 s for the agent. The release then continues in the background, and for 2 s at the
      program's exit.

    A loss cancels the task that entered the block, and the statement raises Lost:

    - Code can swallow the cancellation, as asyncio.wait_for sometimes does before Python 3.12, and a failing TaskGroup
      before 3.13. So call check in loops.
    - As with asyncio.timeout, do not keep a block open across a generator's yield, except in a context manager.
    - A task that is also canceled from outside gets CancelledError. Before Python 3.11 it gets Lost, because asyncio does
      not count cancellations.
    - On Python 3.11 and 3.12, a TaskGroup that fails can leave Task.cancelling raised. An open block wraps its task's cancel
      method to correct that count.

    A blocked loop keeps its locks and its running jobs, because the connection has its own thread. Jobs that have not started
    go back after 10 s or a quarter of their timeout, without counting an attempt. Only to_thread uses the loop's executor.
    """

    _inbox = LoopInbox

    enqueue = _calls.enqueue
    get = _calls.get
    wait = _calls.wait
    cancel = _calls.cancel
    publish = _calls.publish
    enqueue_many = _bulk.enqueue_many
    cron = _cron.cron
    forget_cron = _cron.forget_cron
    next_tick = _cron.next_tick
    set_tenant_limits = _tenants.set_tenant_limits
    reset_tenant_limits = _tenants.reset_tenant_limits
    pause_tenant = _tenants.pause_tenant
    resume_tenant = _tenants.resume_tenant
    tenants = _tenants.tenants
    limit = _rate.limit
    batch_status = _batch_status.batch_status
    wait_batch = _batch_status.wait_batch
    wait_gate = _barrier.wait_gate
    items = iterating(_listing.items)
    subscribe = _async_subscription.subscribe

    lock = entering(_claim.lock, AsyncHold)
    read_lock = entering(_claim.read_lock, AsyncHold)
    write_lock = entering(_claim.write_lock, AsyncHold)
    lead = entering(_claim.lead, AsyncHold)
    semaphore = entering(_claim.semaphore, AsyncPermit)
    barrier = entering(_barrier.barrier, AsyncParty)
    batch = entering(_batch.batch, AsyncBatch)

    async def work(
        self, queue: str, handler: AsyncHandler, *, concurrency: int = 1, stop: asyncio.Event | None = None,
        ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Runs handler as a task for each job, through any outage, until stop is set and the running handlers have returned.

        A return completes the job. An exception fails the attempt; see also Discard and Retry. A loss cancels the handler.
        If the handler returns a future or an awaitable, the job ends when that does, as in Agent.work. A loss cancels it
        only if it belongs to this event loop.
        Canceling this call cancels the handlers, waits for them, and gives their jobs back without counting an attempt.
        """
        check_stop(stop)
        await AsyncWorker(new_worker(self, queue, {}, concurrency, stop, ttl, timeout), handler).run(stop)

    async def work_many(
        self, queue: str, handler: AsyncManyHandler, *, size: int, wait: float = 1, concurrency: int = 1,
        stop: asyncio.Event | None = None, ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Is work for lists of jobs, as Agent.work_many. The handler is canceled only when all of its jobs are lost."""
        check_stop(stop)
        await AsyncManyWorker(Collector(self, queue, size, wait, concurrency, stop, ttl, timeout), handler).run(stop)

    async def consume(
        self, topic: str, group: str, handler: AsyncHandler, *, concurrency: int = 1, stop: asyncio.Event | None = None,
        max_age: float | None = None, ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        check_stop(stop)
        worker = new_worker(self, topic, group_params(group, max_age), concurrency, stop, ttl, timeout)
        await AsyncWorker(worker, handler).run(stop)

    async def follow_up(
        self, set: str, on_success: AsyncHandler, on_failure: AsyncHandler, *, concurrency: int = 1,
        stop: asyncio.Event | None = None, ttl: float | None = None, timeout: float | None = None,
    ) -> None:
        """Is work for the batches of a set that have ended. A job's value is the batch's data, and its batch the status."""
        check_stop(stop)
        check_handler(on_success)
        check_handler(on_failure)
        worker = new_worker(self, set, _batch.FOLLOW_UP, concurrency, stop, ttl, timeout)
        await AsyncWorker(worker, _batch.by_outcome(on_success, on_failure)).run(stop)

    def batch_of(self, set: str, job: AsyncDelivery) -> AsyncJobBatch:
        """Returns the batch that a running job belongs to, so that its handler can add jobs."""
        return AsyncJobBatch(set, job)

    def watch(self, queue: str, id: str, *, stop: asyncio.Event | None = None) -> AsyncReader[JobInfo]:
        """Is Agent.watch for async for."""
        check_stop(stop)
        return AsyncReader(Watch(self, queue, id), stop)
