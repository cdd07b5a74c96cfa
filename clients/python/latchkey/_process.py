"""The running process, and the sockets that belong to it.

A forked child must not use its parent's sockets, or each would read the other's notices. It must not keep them open
either, because the agent takes an open connection for a caller that lives.

Invariant: when current_process returns, every inherited socket fails like a closed one. Python's fork hook calls it.
A fork in C, as in uWSGI, runs no hook, so the client also calls it before it uses a stream or a hold.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import socket
import sys
import threading
import weakref
from typing import Iterator

MADV_WIPEONFORK = 18  # from Linux 4.14; the module mmap has no name for it
FORK_TIME = 2.0  # seconds; a fork takes longer if a signal handler has interrupted it, and that handler may wait for a stream


class Process:
    """One process. Compare it with current_process() by identity."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.unfinished: set[object] = set()  # the calls that the exit waits for
        self.mutex = threading.RLock()  # held during os.fork, so that _sockets has every socket; a signal handler may fork
        self._sockets: weakref.WeakKeyDictionary[socket.socket, tuple[int, int] | None] = weakref.WeakKeyDictionary()
        self._mark = _byte_that_a_fork_clears()  # a descendant can have the same pid: by reuse, or in another namespace
        self._mark[0] = 1

    @contextlib.contextmanager
    def between_forks(self) -> Iterator[None]:
        is_locked = self.mutex.acquire(timeout=FORK_TIME)
        try:
            yield
        finally:
            if is_locked:
                self.mutex.release()

    def new_socket(self, family: int) -> socket.socket:
        with self.between_forks():
            return self.add_socket(socket.socket(family))

    def new_socket_pair(self) -> list[socket.socket]:
        with self.between_forks():
            return [self.add_socket(sock) for sock in socket.socketpair()]

    def add_socket(self, sock: socket.socket) -> socket.socket:
        """The caller has been between forks since it made the socket."""
        self._sockets[sock] = _inode(sock.fileno())
        return sock

    def _is_ancestor(self) -> bool:
        return self.pid != os.getpid() or not self._mark[0]

    def _close_in_child(self) -> None:
        """Closes only the child's descriptors. It does not take the mutex, whose owner may not exist in the child."""
        for sock, inode in list(self._sockets.items()):
            descriptor = sock.detach()
            if inode and _inode(descriptor) == inode:  # a daemon may have closed it, and reused its number
                _replace_by_null(descriptor)


def current_process() -> Process:
    """Returns the running process. The first call after a fork closes the inherited sockets."""
    global _latest
    process = _latest
    while process._is_ancestor():
        process._close_in_child()
        process = _successors.setdefault(process, Process(os.getpid()))  # atomic, so threads agree without a mutex
    _latest = process
    return process


def is_uwsgi_master() -> bool:
    """Returns whether the process may fork in C. The child hangs if another thread was waiting for the GIL then."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return worker_id is not None and worker_id() == 0


def _replace_by_null(descriptor: int) -> None:
    """Closes a socket, but keeps its number valid. gevent's loop still watches it in a child, and would abort."""
    try:
        null = os.open(os.devnull, os.O_RDONLY)
    except OSError:
        os.close(descriptor)
        return
    os.dup2(null, descriptor, inheritable=False)
    os.close(null)


def _byte_that_a_fork_clears() -> mmap.mmap | bytearray:
    """Returns an ordinary byte if the system has no such memory."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            page = mmap.mmap(-1, 1, flags=mmap.MAP_PRIVATE)
            page.madvise(MADV_WIPEONFORK)
            return page
    return bytearray(1)


def _inode(descriptor: int) -> tuple[int, int] | None:
    """Returns the device and inode of an open descriptor."""
    try:
        status = os.fstat(descriptor)
    except OSError:
        return None
    return status.st_dev, status.st_ino


_latest = Process(os.getpid())
_successors: dict[Process, Process] = {}  # of this process's ancestors

if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=lambda: current_process().mutex.acquire(),
        after_in_parent=lambda: current_process().mutex.release(),
        after_in_child=current_process,
    )
