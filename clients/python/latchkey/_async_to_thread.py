"""Blocking functions that run under a hold.

1. A call counts from when it is handed to the executor, until its function has ended or can no longer start.
2. The loop calls close when the block or handler ends, or at an earlier release. No call is added afterwards.
3. The thread that sends the release or verdict calls wait first. So the hold lasts whatever becomes of the tasks or the loop.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
from typing import Any, Callable, TypeVar

from ._errors import Lost
from ._hold import Holding
from ._http import log

T = TypeVar("T")


class ThreadCalls:
    """The calls of to_thread on one hold."""

    def __init__(self) -> None:
        self._unfinished: set[concurrent.futures.Future[Any]] = set()
        self._is_closed = False

    def close(self) -> None:
        self._is_closed = True

    def wait(self) -> None:
        """Blocks until every call has ended."""
        for outcome in self._unfinished.copy():
            with contextlib.suppress(concurrent.futures.CancelledError):
                outcome.exception()

    async def run(self, holding: Holding, function: Callable[[], T]) -> T:
        if holding.lost.is_set():
            raise holding._loss()
        if self._is_closed:
            raise Lost(f"{holding._what} is being released, so to_thread has not started its function")
        context = contextvars.copy_context()
        outcome: concurrent.futures.Future[T] = concurrent.futures.Future()  # cancel succeeds only before the start
        self._unfinished.add(outcome)
        outcome.add_done_callback(self._unfinished.discard)

        def call() -> None:
            if not outcome.set_running_or_notify_cancel():
                return
            try:
                holding.check()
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
                _log_failure(holding, outcome.exception())
            raise
        finally:
            outcome.cancel()  # a call that the executor has refused or dropped must not keep the hold
        return outcome.result()


async def wait_despite_cancellations(future: asyncio.Future[Any]) -> None:
    while not future.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait([future])


def _log_failure(holding: Holding, error: BaseException | None) -> None:
    """Reports an exception that a cancellation replaces. A loss has its own warning."""
    is_loss = isinstance(error, Lost) and holding.lost.is_set()
    if error is not None and not is_loss:
        log.warning("latchkey: %s: the function of a canceled to_thread failed: %r", holding._what, error, exc_info=error)
