"""What ends a call's waits early."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from typing import Iterator, Protocol

from ._process import current_process


class Stopped(Exception):
    """A Stop has ended a wait."""


class Flag(Protocol):
    """The Event of threading or asyncio."""

    def is_set(self) -> bool: ...


class Stop:
    """Is set by the client or through the caller's event. Waits poll it, because a threading.Event has no callbacks."""

    poll = 0.1  # seconds between two looks of a thread that waits for a response

    def __init__(self, event: Flag | None = None) -> None:
        self._event = event
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set or self._event is not None and self._event.is_set()

    def set(self) -> None:
        self._is_set = True

    def sleep(self, seconds: float) -> None:
        resume = time.monotonic() + seconds
        while time.monotonic() < resume and not self.is_set():
            time.sleep(self.poll / 4)

    @contextlib.contextmanager
    def interrupting(self, sock: socket.socket) -> Iterator[None]:
        """Surrounds a read, during which set may withdraw the request. Check is_set inside the block, before the read."""
        yield


NEVER = Stop()


class Cancellation(Stop):
    """A Stop that interrupts waits at once, so that a thousand of them need next to no CPU time."""

    poll = 2.0  # for an agent that does not respond to the withdrawal

    def __init__(self, event: Flag | None = None) -> None:
        super().__init__(event)
        self._process = current_process()
        self._changed = threading.Condition()  # protects _sockets
        self._sockets: list[socket.socket] = []

    def set(self) -> None:
        super().set()
        if current_process() is not self._process:  # a forked child has none of the threads that wait
            return
        with self._changed:
            while self._sockets:
                withdraw(self._sockets.pop())
            self._changed.notify_all()

    def sleep(self, seconds: float) -> None:
        self.wait(seconds)

    def wait(self, timeout: float | None) -> bool:
        with self._changed:
            return self._changed.wait_for(self.is_set, timeout)

    @contextlib.contextmanager
    def interrupting(self, sock: socket.socket) -> Iterator[None]:
        with self._changed:
            self._sockets.append(sock)
        try:
            yield
        finally:
            with self._changed, contextlib.suppress(ValueError):
                self._sockets.remove(sock)


def withdraw(sock: socket.socket) -> None:
    """Ends a request at the agent. It closes only the sending half, so that a job or lock on its way can be given back."""
    with contextlib.suppress(OSError):
        sock.shutdown(socket.SHUT_WR)
