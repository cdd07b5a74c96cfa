"""Running the handlers of Agent in threads."""

from __future__ import annotations

import contextlib
import functools
import inspect
import threading
from typing import Callable, TypeVar

from ._collector import Collector
from ._delivery import Delivery
from ._futures import NOT_PLAIN, waiting_for_futures
from ._handout import Handout
from ._inbox import STOP_POLL, Stopped, run
from ._verdict import RELEASE
from ._window import Notice
from ._worker import Worker

T = TypeVar("T")
Handler = Callable[[Delivery], object]
ManyHandler = Callable[[list[Delivery]], object]


def check_handler(handler: object) -> None:
    is_async = inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler)
    if not callable(handler) or is_async or inspect.isgeneratorfunction(handler):
        raise TypeError(f"{handler!r}: {NOT_PLAIN}")


def work(worker: Worker, handler: Handler) -> None:
    check_handler(handler)
    _run_loops(worker, worker.concurrency, functools.partial(_handle_next, worker, waiting_for_futures(handler)))


def work_many(collector: Collector, handler: ManyHandler) -> None:
    check_handler(handler)
    _run_loops(collector.worker, collector.concurrency, functools.partial(_handle_many, collector, waiting_for_futures(handler)))


def _run_loops(worker: Worker, count: int, step: Callable[[threading.RLock, float], None]) -> None:
    """Runs one loop in the calling thread, and the others in threads. An error in any of them stops all."""
    turn = threading.RLock()  # only its owner can release it
    errors: list[BaseException] = []

    def loop(patience: float = -1) -> None:
        try:
            while not worker.is_inherited() and not worker.stop.is_set():
                step(turn, patience)
        except Stopped:
            pass
        except BaseException as error:
            errors.append(error)
        worker.withdraw()

    threads = []
    try:
        for _ in range(count - 1):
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


def _handle_next(worker: Worker, handler: Handler, turn: threading.RLock, patience: float) -> None:
    """The threads take turns up to the handler's call. So if a handler keeps the GIL, at most one other delivery has started."""
    handout = None
    try:
        if not turn.acquire(timeout=patience):
            return
        handout, item = run(worker.next())
        delivery = Delivery(handout, item)
        has_started = worker.announce(handout) and worker.start(handout)
        turn.release()
        if has_started:
            _call_handler(worker, [handout], handler, delivery)
    except BaseException:
        with contextlib.suppress(RuntimeError):  # this thread does not have the turn
            turn.release()
        if handout:  # it was interrupted outside the handler
            worker.withdraw()
            handout.finish(RELEASE)
        raise


def _handle_many(collector: Collector, handler: ManyHandler, turn: threading.RLock, patience: float) -> None:
    """One thread at a time collects, so that the jobs fill one call before the next."""
    worker = collector.worker
    collected: dict[Handout, Notice] = {}
    try:
        if not turn.acquire(timeout=patience):
            return
        run(collector.collect(collected))
        deliveries = [Delivery(handout, item) for handout, item in collected.items() if worker.start(handout)]
        turn.release()
        if deliveries:
            _call_handler(worker, [delivery._grant for delivery in deliveries], handler, deliveries)
    except BaseException:
        with contextlib.suppress(RuntimeError):  # this thread does not have the turn
            turn.release()
        worker.withdraw()
        for handout in collected:
            handout.finish(RELEASE)
        raise


def _call_handler(worker: Worker, handouts: list[Handout], handler: Callable[[T], object], argument: T) -> None:
    """Is a function of its own, because Python lets an exception at the line of a nested try escape the outer one."""
    try:
        handler(argument)
    except BaseException as error:
        worker.conclude(handouts, error)
        if not isinstance(error, Exception):  # the program is ending
            raise
    else:
        worker.conclude(handouts, None)
