"""The client for asyncio."""

from __future__ import annotations

import asyncio

from . import _async_subscription, _calls
from ._async_hold import AsyncBlock
from ._async_inbox import LoopInbox, check_stop
from ._async_work import AsyncHandler, AsyncWorker
from ._base import BaseAgent
from ._claim import Claim
from ._requests import Params, group_params
from ._worker import Worker


class AsyncAgent(BaseAgent):
    """Agent for asyncio, with the same arguments and errors. Any call may be canceled.

    Tasks and event loops may share it, and it may be forked or pickled by the rules of Agent. It needs no closing.

    Use async with for lock and lead, async for over subscribe, and await for the other calls and a hold's release and
    to_thread. stop, lost and stopping are asyncio.Events. check, set_result and repeat need no await.

    What a cancellation does:

    - A wait for a lock or leadership ends at the agent, and nothing stays held.
    - A block releases its lock or leadership when the body has ended, including its finally clauses.
    - The to_thread of a hold, job or message waits for its function, and then raises the cancellation. If that call is in
      another task, as with gather, the block or handler can end first. The release or completion still waits for the function.
    - work and consume cancel their handlers and await them. The jobs go back without counting an attempt. To let the handlers
      finish, set stop instead.
    - An enqueue, publish or cancel may have been applied. To repeat one that adds work, give both calls the same
      idempotency_key or key.
    - A wait for a result ends, and leaves its job in the queue.
    - A read of a subscription loses nothing. The next read continues after the last message.
    - A canceled task waits at most 0.5 s for the agent. The release then continues in the background, and for 2 s at the
      program's exit.

    A loss cancels the task that entered the block:

    - Code can swallow the cancellation, as asyncio.wait_for sometimes does before Python 3.12, and a failing TaskGroup
      before 3.13. So call check in loops.
    - As with asyncio.timeout, do not keep a block open across a generator's yield, except in a context manager.
    - A task that is also canceled from outside gets CancelledError. Before Python 3.11 it gets Lost, because asyncio does
      not count cancellations.
    - On Python 3.11 and 3.12, a TaskGroup that fails can leave Task.cancelling raised. An open block wraps its task's cancel
      method to correct that count.

    A blocked loop keeps its locks and its running jobs, because the connection has its own thread. Jobs that have not started
    go back after 10 s, without counting an attempt. Only to_thread uses the loop's executor.
    """

    _inbox = LoopInbox

    enqueue = _calls.enqueue
    get = _calls.get
    wait = _calls.wait
    cancel = _calls.cancel
    set_tenant_limits = _calls.set_tenant_limits
    publish = _calls.publish
    subscribe = _async_subscription.subscribe

    def lock(self, name: str, *, wait: float | None = None, owner: str | None = None, info: str | None = None) -> AsyncBlock:
        """Holds the lock during an async with block. A loss cancels the body, and the statement raises Lost.

        The arguments are those of Agent.lock.
        """
        return AsyncBlock(Claim.lock(self, name, wait, owner, info))

    def lead(self, name: str, value: object = "", *, wait: float | None = None) -> AsyncBlock:
        """Is lock for a leadership. A value that is str or bytes is stored unchanged, and others as JSON."""
        return AsyncBlock(Claim.lead(self, name, value, wait))

    async def work(self, queue: str, handler: AsyncHandler, *, concurrency: int = 1, stop: asyncio.Event | None = None) -> None:
        """Runs handler as a task for each job, through any outage, until stop is set and the running handlers have returned.

        A return completes the job. An exception fails the attempt; see also Discard and Retry. A loss cancels the handler.
        If the handler returns a future or an awaitable, the job ends when that does, as in Agent.work. A loss cancels it
        only if it belongs to this event loop.
        Canceling this call cancels the handlers, waits for them, and gives their jobs back without counting an attempt.
        """
        await self._work(queue, {}, handler, concurrency, stop)

    async def consume(
        self, topic: str, group: str, handler: AsyncHandler, *, concurrency: int = 1, stop: asyncio.Event | None = None,
        max_age: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        await self._work(topic, group_params(group, max_age), handler, concurrency, stop)

    async def _work(self, name: str, params: Params, handler: AsyncHandler, concurrency: int, stop: asyncio.Event | None) -> None:
        check_stop(stop)
        worker = Worker(self._link, name, params, concurrency, LoopInbox(stop))
        await AsyncWorker(worker, handler).run(stop)
