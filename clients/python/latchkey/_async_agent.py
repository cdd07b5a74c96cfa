"""The client for asyncio. It runs the blocking calls of BaseAgent in threads of its own."""

from __future__ import annotations

import asyncio
import datetime
import math
import os
import time
from typing import Any, Callable, Mapping, TypeVar

from . import _jobs, _requests
from ._async_call import Call, check_stop
from ._async_hold import AsyncBlock
from ._async_subscription import AsyncSubscription
from ._async_work import AsyncHandler, AsyncWorker
from ._base import BaseAgent
from ._errors import Unavailable
from ._hold import Hold
from ._http import Request
from ._info import JobInfo
from ._stop import Cancellation, Stop
from ._threads import Threads
from ._work import Handler

T = TypeVar("T")

ADDS_MAX = 64  # calls of enqueue, publish, get and cancel that are sent at once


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
    - A read of a subscription loses nothing. The next read continues after the last message, and reuses the connection if it
      starts within 0.5 s.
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

    Limits:

    - Each wait has a connection and a thread, and each hold or running job has a second thread. Only to_thread uses the loop's
      executor. They share the GIL with the loop, so thousands of calls or hundreds of cancellations at once delay the loop.
    - Beyond the agent's --max-requests (1,024), a call repeats its request as in an outage. It raises Unavailable if its wait
      or timeout ends, or if it is a nested lock as in Agent.lock. Only the task that has entered a block counts as its holder.
    - Near ulimit -n, a wait for a lock, a leadership or a result repeats its request too, to leave a sixteenth of the
      descriptors to holders.
    - At most 64 calls of enqueue, publish, get and cancel are sent at once. Others wait, within their timeout.
    - After the process was paused, check blocks the loop for at most 2 s, until the hold is confirmed or lost.
    """

    def __init__(
        self, url: str | None = None, token: str | None = None, *, timeout: float = 30,
        cacert: str | os.PathLike[str] | None = None,
    ) -> None:
        super().__init__(url, token, timeout=timeout, cacert=cacert)
        self._transport.saves_descriptors = True
        self._waits = Threads(math.inf)  # under a limit, a holder could wait for a thread behind its own waiters
        self._adds = Threads(ADDS_MAX)

    def lock(self, name: str, *, wait: float | None = None) -> AsyncBlock:
        """Holds the lock during an async with block. A loss cancels the body, and the statement raises Lost.

        After wait it raises Held, or Unavailable in an outage; 0 tries once.
        """
        return self._block(_requests.lock(name), wait)

    def lead(self, name: str, value: object = "", *, wait: float | None = None) -> AsyncBlock:
        """Is lock for a leadership. A value that is str or bytes is stored unchanged, and others as JSON."""
        return self._block(_requests.lead(name, value), wait)

    async def enqueue(
        self, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
        max_length: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
        at: datetime.datetime | None = None, key: str | None = None, until: _requests.Until | None = None, replace: bool = False,
        attempts: float | None = None, keep_result: float | None = None, tenant: str | None = None,
    ) -> str:
        """Adds a job once like Agent.enqueue, and returns its id.

        A canceled call may have added the job. To repeat it safely, give both calls the same idempotency_key.
        """
        request = _requests.enqueue(
            queue, value, delay=delay, at=at, group=group, priority=priority, key=key, until=until, replace=replace,
            attempts=attempts, keep_result=keep_result, max_length=max_length, headers=headers, tenant=tenant,
        )
        return await self._await_add(request, idempotency_key)

    async def get(self, queue: str, id: str) -> JobInfo:
        """Returns a job's state and result like Agent.get."""
        request = _requests.get(queue, id)
        return await self._await_request(request, lambda deadline, stop: _jobs.get(self._transport, request, deadline, stop))

    async def wait(self, queue: str, id: str, *, timeout: float | None = None) -> Any:
        """Waits for a job's result like Agent.wait. Canceling this call does not cancel the job."""
        request = _requests.wait(queue, id)
        stop = Cancellation()

        def wait() -> object:
            return _jobs.wait(self._transport, request, timeout, stop)

        return await Call(self._waits, wait, stop).result()

    async def cancel(self, queue: str, id: str | None = None, *, key: str | None = None) -> bool:
        """Removes a job like Agent.cancel, and returns whether there was one. A canceled call may have removed the job."""
        request = _requests.cancel(queue, id, key)
        return await self._await_request(request, lambda deadline, stop: _jobs.cancel(self._transport, request, deadline, stop))

    async def set_tenant_limits(
        self, queue: str, *, running: int = 0, per_second: float = 0, burst: int = 0, tenant: str = _requests.EACH_TENANT,
    ) -> None:
        """Replaces the limits of tenants like Agent.set_tenant_limits. A canceled call may have replaced them."""
        request = _requests.limit(queue, running, per_second, burst, tenant)
        await self._await_request(request, lambda deadline, stop: _jobs.limit(self._transport, request, deadline, stop))

    async def publish(
        self, topic: str, value: object, *, key: str | None = None, max_age: float | None = None,
        headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    ) -> str:
        """Publishes a message like Agent.publish, and returns its offset. A canceled call may have published it."""
        request = _requests.publish(topic, value, key, max_age, headers)
        return await self._await_add(request, idempotency_key)

    async def work(self, queue: str, handler: AsyncHandler, *, concurrency: int = 1, stop: asyncio.Event | None = None) -> None:
        """Runs handler as a task for each job, through any outage, until stop is set and the running handlers have returned.

        A return completes the job. An exception fails the attempt; see also Discard and Retry. A loss cancels the handler.
        If the handler returns a future or an awaitable, the job ends when that does, as in Agent.work. A loss cancels it
        only if it belongs to this event loop.
        Canceling this call cancels the handlers, waits for them, and gives their jobs back without counting an attempt.
        """
        await self._await_work(_requests.work(queue), handler, concurrency, stop)

    async def consume(
        self, topic: str, group: str, handler: AsyncHandler, *, concurrency: int = 1, stop: asyncio.Event | None = None,
        max_age: float | None = None,
    ) -> None:
        """Is work for the messages of a consumer group. A new group starts at the oldest message."""
        await self._await_work(_requests.consume(topic, group, max_age), handler, concurrency, stop)

    def subscribe(
        self, topic: str, *, after: str | None = None, earliest: bool = False, stop: asyncio.Event | None = None,
        max_age: float | None = None,
    ) -> AsyncSubscription:
        """Is Agent.subscribe for async for. It starts at the call, in the background; the first read raises a refusal.

        A later publish to the topic waits for that start, with any Agent or AsyncAgent of this process that has the same
        URL. Before any other publish, wait for the start yourself: "messages = await agent.subscribe(...)".
        """
        check_stop(stop)
        return AsyncSubscription(self._waits, self._transport, _requests.subscribe(topic, earliest, max_age), after, stop)

    def _block(self, request: Request, wait: float | None) -> AsyncBlock:
        def acquire(task: asyncio.Task[object], stop: Stop) -> Hold:
            return self._acquire(request, wait, task, stop)

        return AsyncBlock(self._waits, acquire, self._transport.url, _requests.subject(request), waits=wait != 0)

    async def _await_add(self, request: Request, key: str | None) -> str:
        return await self._await_request(request, lambda deadline, stop: self._add(request, key, deadline, stop))

    async def _await_request(self, request: Request, send: Callable[[float, Stop], T]) -> T:
        """Calls send with the deadline of timeout, once it is the request's turn."""
        deadline = time.monotonic() + self._timeout
        stop = Cancellation()

        def send_in_time() -> T:
            if time.monotonic() >= deadline:
                raise Unavailable(f"{_requests.action(request)} was not sent within timeout={self._timeout}, "
                                  f"because {ADDS_MAX} earlier calls were waiting for the agent")
            return send(deadline, stop)

        return await Call(self._adds, send_in_time, stop).result()

    async def _await_work(self, request: Request, handler: AsyncHandler, concurrency: int, stop: asyncio.Event | None) -> None:
        def work(blocking_handler: Handler, cancellation: Stop) -> None:
            self._work(request, blocking_handler, concurrency, cancellation)

        check_stop(stop)
        await AsyncWorker(handler, stop).run(self._waits, work)
