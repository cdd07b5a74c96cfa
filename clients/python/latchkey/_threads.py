"""Threads for blocking calls.

ThreadPoolExecutor does not fit. It starts each thread in its caller, which would stall an event loop in a burst. Its
threads never end, keep the process from exiting, and are not replaced after a fork.
"""

from __future__ import annotations

import contextlib
import queue
import threading
from typing import Protocol

from ._errors import Unavailable
from ._process import current_process

IDLE_MAX = 1.0  # seconds after which a thread without a call ends


class Runnable(Protocol):
    def run(self) -> None: ...

    def refuse(self, error: Exception) -> None: ...


class Threads:
    """Runs calls in their order, on at most limit threads. A forked child or a copy has its own threads."""

    def __init__(self, limit: float) -> None:
        self._pool = _Pool(limit)

    def __reduce__(self) -> tuple[type[Threads], tuple[float]]:
        return Threads, (self._pool.limit,)

    def submit(self, call: Runnable) -> None:
        if self._pool.process is not current_process():
            self._pool = _Pool(self._pool.limit)
        self._pool.submit(call)


class _Pool:
    """Invariant: while a call is queued, a thread is idle or the limit is reached.

    The last idle thread starts another before it runs a call. So in a burst, the caller of submit starts only the first.
    """

    def __init__(self, limit: float) -> None:
        self.limit = limit
        self.process = current_process()
        self._calls: queue.SimpleQueue[Runnable] = queue.SimpleQueue()
        self._mutex = threading.Lock()  # protects changes of the counts
        self._count = 0
        self._idle = 0  # includes threads that are starting

    def submit(self, call: Runnable) -> None:
        self._calls.put(call)
        self._grow()

    def _needs_thread(self) -> bool:
        return not self._idle and self._count < self.limit

    def _grow(self) -> None:
        """Restores the invariant. It follows each change that can break it."""
        if not self._needs_thread():  # first without the mutex, for which a loop would wait behind many threads
            return
        with self._mutex:
            if not self._needs_thread():
                return
            self._count += 1
            self._idle += 1
        try:
            threading.Thread(target=self._serve, name="latchkey call", daemon=True).start()
        except RuntimeError as error:
            self._remove_idle_thread()
            self._refuse_queued(f"{error}; make fewer calls at once, or raise the limit on threads")

    def _serve(self) -> None:
        with contextlib.suppress(queue.Empty):
            while True:
                self._run(self._calls.get(timeout=IDLE_MAX))
        self._remove_idle_thread()
        if not self._calls.empty():  # submit has still counted this thread as idle
            self._grow()

    def _run(self, call: Runnable) -> None:
        with self._mutex:
            self._idle -= 1
        self._grow()
        call.run()
        with self._mutex:
            self._idle += 1

    def _remove_idle_thread(self) -> None:
        with self._mutex:
            self._count -= 1
            self._idle -= 1

    def _refuse_queued(self, reason: str) -> None:
        with contextlib.suppress(queue.Empty):
            while True:
                self._calls.get_nowait().refuse(Unavailable(reason))
