"""The wait of a stream's thread for its socket, which other threads can end."""

from __future__ import annotations

import contextlib
import selectors
import socket
import weakref
from typing import Sized

from ._process import current_process


class Poller:
    """It does not wait while actions has an item. Its sockets close with its last reference, so wake never meets a closed one."""

    def __init__(self, actions: Sized) -> None:
        self.has_timed_out = False  # the last wait has lasted for its whole timeout
        self._actions = actions
        self._process = current_process()
        self._reader, self._writer = self._process.new_socket_pair()
        for sock in (self._reader, self._writer):
            weakref.finalize(self, sock.close).atexit = False
        self._writer.setblocking(False)
        self._watched: tuple[socket.socket, int] | None = None
        self._needs_wake = False  # the first waker clears it; if that one is interrupted, the wait's timeout helps out
        self._is_resting = False  # no timeout would help out, so every waker writes

    def wake(self) -> None:
        if self._needs_wake or self._is_resting:
            self._needs_wake = False
            with contextlib.suppress(BlockingIOError):
                self._writer.send(b"\0")

    def wait(self, sock: socket.socket, events: int, timeout: float) -> bool:
        """Returns whether the socket is ready."""
        if self._watched != (sock, events):
            self._watched = (sock, events)
            # Not epoll or kqueue, whose descriptor a forked child would have to close.
            self._selector: selectors.BaseSelector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
            self._selector.register(self._reader, selectors.EVENT_READ)
            self._selector.register(sock, events)
        self._needs_wake = True
        ready = [key.fileobj for key, _ in self._selector.select(0 if self._actions else timeout)]
        self._needs_wake = False
        self.has_timed_out = not ready and not self._actions
        if self._process is not current_process():
            raise ConnectionError("the stream belongs to the parent")  # under gevent, a forked child has this thread too
        if self._reader in ready:
            self._reader.recv(4096)
        return sock in ready

    def rest(self, sock: socket.socket, timeout: float) -> bool:
        """Is wait for a stream without calls."""
        self._is_resting = True
        try:
            return self.wait(sock, selectors.EVENT_READ, timeout)
        finally:
            self._is_resting = False
