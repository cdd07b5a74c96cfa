"""Blocking functions that run under a hold.

1. A call counts from when it is handed to the executor, until its function has ended or can no longer start.
2. The loop calls close when the block or handler ends, or at an earlier release. No call is added afterwards.
3. The last call to end gives the release or verdict. So the hold lasts whatever becomes of the tasks or the loop.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
from typing import Any, Callable, TypeVar

from ._errors import Lost
from ._grant import Grant
from ._inbox import log
from ._window import Action

T = TypeVar("T")


class ThreadCalls:
    """The calls of to_thread on one hold."""

    def __init__(self) -> None:
        self._unfinished: set[concurrent.futures.Future[Any]] = set()
        self.is_closed = False

    def close(self, then: Action) -> None:
        """Calls then when every call has ended, in any thread. A second close does nothing."""
        if not self.is_closed:
            self.is_closed = True
            _after_all(list(self._unfinished), then)

    async def run(self, grant: Grant, function: Callable[[], T]) -> T:
        if grant.is_over():
            raise grant.loss()
        if self.is_closed:
            raise Lost(f"{grant.what} is being released, so to_thread has not started its function")
        context = contextvars.copy_context()
        outcome: concurrent.futures.Future[T] = concurrent.futures.Future()  # cancel succeeds only before the start
        self._unfinished.add(outcome)
        outcome.add_done_callback(self._unfinished.discard)

        def call() -> None:
            if not outcome.set_running_or_notify_cancel():
                return
            try:
                grant.check()
                outcome.set_result(context.run(function))
            except BaseException as error:
                outcome.set_exception(error)

        try:
            submitted = asyncio.get_running_loop().run_in_executor(None, call)
            await asyncio.wait([submitted])
            submitted.result()  # raises if the executor has dropped the call
        except asyncio.CancelledError:
            has_started = not outcome.cancel()
            if has_started:
                await wait_despite_cancellations(submitted)
                _log_failure(grant, outcome.exception())
            raise
        finally:
            outcome.cancel()  # a call that the executor has refused or dropped must not keep the hold
        return outcome.result()


def _after_all(outcomes: list[concurrent.futures.Future[Any]], then: Action) -> None:
    running = [outcome for outcome in outcomes if not outcome.done()]
    if running:
        running[0].add_done_callback(lambda _: _after_all(running, then))
    else:
        then()


async def wait_despite_cancellations(future: asyncio.Future[Any]) -> None:
    while not future.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait([future])


def _log_failure(grant: Grant, error: BaseException | None) -> None:
    """Reports an exception that a cancellation replaces. A loss has its own warning."""
    is_loss = isinstance(error, Lost) and grant.is_over()
    if error is not None and not is_loss:
        log.warning("latchkey: %s: the function of a canceled to_thread failed: %r", grant.what, error, exc_info=error)
