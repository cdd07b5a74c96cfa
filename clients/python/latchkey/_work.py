"""Running the handler of Agent.work in threads."""

from __future__ import annotations

import contextlib
import inspect
import threading
from typing import Callable

from ._futures import NOT_PLAIN, waiting_for_futures
from ._hold import Delivery
from ._inbox import STOP_POLL, Stopped, run
from ._verdict import RELEASE
from ._worker import Worker

Handler = Callable[[Delivery], object]


def work(worker: Worker, handler: Handler) -> None:
    """Runs one loop in the calling thread, and the others in threads. An error in any of them stops all."""
    is_async = inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler)
    if not callable(handler) or is_async or inspect.isgeneratorfunction(handler):
        raise TypeError(f"{handler!r}: {NOT_PLAIN}")
    waiting_handler = waiting_for_futures(handler)
    turn = threading.RLock()  # only its owner can release it
    errors: list[BaseException] = []

    def loop(patience: float = -1) -> None:
        try:
            while not worker.is_inherited() and not worker.stop.is_set():
                _handle_next(worker, turn, patience, waiting_handler)
        except Stopped:
            pass
        except BaseException as error:
            errors.append(error)
        worker.withdraw()

    threads = []
    try:
        for _ in range(worker.concurrency - 1):
            thread = threading.Thread(target=loop, name="latchkey worker", daemon=True)
            threads.append(thread)  # first, because start can be interrupted
            thread.start()
        loop(STOP_POLL)  # Python may run no signal handler until the main thread's wait ends
    finally:  # also at the limit on threads
        worker.withdraw()
        for thread in threads:
            if thread.is_alive():  # one that begins later finds the worker stopped
                thread.join()
        run(worker.close())
    if errors:
        raise errors[0]


def _handle_next(worker: Worker, turn: threading.RLock, patience: float, handler: Handler) -> None:
    """The threads take turns up to the handler's call. So if a handler keeps the GIL, at most one other delivery has started."""
    handout = None
    try:
        if not turn.acquire(timeout=patience):
            return
        handout, item = run(worker.next())
        delivery = Delivery(handout, item)
        has_started = worker.start(handout)
        turn.release()
        if has_started:
            _call_handler(worker, handler, delivery)
    except BaseException:
        with contextlib.suppress(RuntimeError):  # this thread does not have the turn
            turn.release()
        if handout:  # it was interrupted outside the handler
            worker.withdraw()
            handout.finish(RELEASE)
        raise


def _call_handler(worker: Worker, handler: Handler, delivery: Delivery) -> None:
    """Is a function of its own, because Python lets an exception at the line of a nested try escape the outer one."""
    try:
        handler(delivery)
    except BaseException as error:
        worker.conclude(delivery._grant, error)
        if not isinstance(error, Exception):  # the program is ending
            raise
    else:
        worker.conclude(delivery._grant, None)
