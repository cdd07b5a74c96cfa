"""Running a handler on jobs or messages."""

from __future__ import annotations

import contextlib
import inspect
import threading
from typing import Callable

from ._errors import Discard, Lost, Retry, Uncertain
from ._futures import NOT_PLAIN, waiting_for_futures
from ._hold import Delivery
from ._http import duration, log
from ._stop import Stop, Stopped

Handler = Callable[[Delivery], object]
Take = Callable[[], "Delivery | None"]

REASON_BYTES_MAX = 4096


class GiveBack(Exception):
    """Raised for an async handler whose worker has stopped: the work goes back without counting an attempt."""


def work(take: Take, handler: Handler, concurrency: int, stop: Stop) -> None:
    """Runs one loop in the calling thread, and the others in threads. An error in any of them stops all."""
    _check_handler(handler)
    if concurrency < 1:
        raise ValueError(f"concurrency={concurrency!r} must be at least 1")
    errors: list[BaseException] = []
    waiting_handler = waiting_for_futures(handler)

    def loop() -> None:
        try:
            with contextlib.suppress(Stopped):
                while True:
                    delivery = take()
                    if delivery:
                        _deliver(delivery, waiting_handler, stop.is_set())
        except BaseException as error:
            errors.append(error)
            stop.set()

    threads = []
    try:
        for _ in range(concurrency - 1):
            thread = threading.Thread(target=loop, name="latchkey worker", daemon=True)
            thread.start()
            threads.append(thread)
    except RuntimeError as error:  # the limit on threads
        errors.append(error)
        stop.set()
    loop()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]


def _check_handler(handler: Handler) -> None:
    is_async = inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler)
    if not callable(handler) or is_async or inspect.isgeneratorfunction(handler):
        raise TypeError(f"{handler!r}: {NOT_PLAIN}")


def _deliver(delivery: Delivery, handler: Handler, stopped: bool) -> None:
    try:
        if stopped or not delivery._is_held():
            delivery._finish("release")
        else:
            _run(delivery, handler)
    except (Lost, Uncertain) as error:
        if not delivery._is_canceled:
            log.warning("latchkey: %s; it may be delivered again", error)


def _run(delivery: Delivery, handler: Handler) -> None:
    try:
        handler(delivery)
    except GiveBack:
        delivery._finish("release")
    except Exception as error:
        expected = isinstance(error, (Discard, Lost, Retry))
        has_stopped_as_told = delivery._is_canceled and isinstance(error, Lost)
        if not has_stopped_as_told:
            log.warning("latchkey: attempt %d at %s failed: %r", delivery.attempt, delivery._what, error, exc_info=not expected)
        _fail(delivery, error)
    except BaseException as error:  # the program is ending
        with contextlib.suppress(Lost, Uncertain):
            if isinstance(error, KeyboardInterrupt):
                delivery._finish("release")
            else:
                _fail(delivery, error)
        raise
    else:
        delivery._complete()


def _fail(delivery: Delivery, error: BaseException) -> None:
    params: dict[str, str | None] = {}
    if isinstance(error, Discard):
        params["dead"] = "true"
    elif isinstance(error, Retry):
        params["delay"] = duration(error.after)
    delivery._finish("fail", params, repr(error).encode(errors="replace")[:REASON_BYTES_MAX])
