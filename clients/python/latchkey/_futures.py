"""Waiting in a worker's thread for the future that a handler has returned.

To return a future is the same as to wait for it in the handler, with both Agent and AsyncAgent. Its exception is the
handler's, and its result is judged like a returned value. A worker's thread never cancels a future: other jobs may share
it, and its work could run on after the job was given away.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import inspect
import sys
import threading
from typing import TYPE_CHECKING, Any, Callable, TypeVar

if TYPE_CHECKING:
    import asyncio

T = TypeVar("T")

LOOP_POLL = 1.0  # seconds between two checks that a future's loop still runs

NOT_PLAIN = ("a handler must do its work before it returns, or return a future; it cannot be async or a generator "
             "(AsyncAgent runs async handlers)")
LOOP_NOT_RUNNING = ("the handler has returned an asyncio future that cannot end, because its event loop has stopped or is "
                    "blocked by this worker; use AsyncAgent")


def waiting_for_futures(handler: Callable[[T], object]) -> Callable[[T], None]:
    """Returns a handler that also waits for what handler returns. Call it in the thread that the worker blocks."""
    blocked_loop = running_loop()
    return lambda delivery: _wait_for_work(handler(delivery), blocked_loop)


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Returns the event loop of this thread."""
    if "asyncio" not in sys.modules:  # it is slow to load
        return None
    import asyncio
    with contextlib.suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


def _wait_for_work(result: object, blocked_loop: asyncio.AbstractEventLoop | None) -> None:
    while True:
        if isinstance(result, concurrent.futures.Future):
            result = result.result()
        elif inspect.isawaitable(result):
            result = _wait_for_awaitable(result, blocked_loop)
        elif inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError(NOT_PLAIN)
        else:
            return


def _wait_for_awaitable(awaitable: object, blocked_loop: asyncio.AbstractEventLoop | None) -> object:
    import asyncio
    if not isinstance(awaitable, asyncio.Future):  # no loop runs it
        raise TypeError(NOT_PLAIN)
    if awaitable.get_loop() is not blocked_loop:
        _wait_while_loop_runs(awaitable)
    if not awaitable.done():
        raise TypeError(LOOP_NOT_RUNNING)
    try:
        return awaitable.result()
    except asyncio.CancelledError as cancellation:  # it is no Exception, so it would end the worker
        raise concurrent.futures.CancelledError from cancellation


def _wait_while_loop_runs(future: asyncio.Future[Any]) -> None:
    loop = future.get_loop()
    ended = threading.Event()
    with contextlib.suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(future.add_done_callback, lambda _: ended.set())
    while loop.is_running() and not future.done():
        ended.wait(LOOP_POLL)
