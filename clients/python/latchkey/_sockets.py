"""Sockets that a forked child does not keep. The agent takes an open connection for a caller that lives."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import weakref

_sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
_mutex = threading.RLock()  # held during a fork, so that _sockets has every socket; a signal handler may fork


def connect_unix(path: str) -> socket.socket:
    return _connect(socket.AF_UNIX, path, None)


def connect_tcp(host: str, port: int, timeout: float) -> socket.socket:
    """Tries each address of the host, and raises the error of the last."""
    *others, last = [(info[0], info[4]) for info in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    for family, address in others:
        with contextlib.suppress(OSError):
            return _connect(family, address, timeout)
    return _connect(*last, timeout)


def _connect(family: int, address: str | tuple[object, ...], timeout: float | None) -> socket.socket:
    with _mutex:
        sock = socket.socket(family)
        _sockets.add(sock)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
    except BaseException:
        sock.close()
        raise
    return sock


def _close_in_child() -> None:
    _mutex.release()
    for sock in _sockets:
        with contextlib.suppress(OSError):  # it was closed before
            os.close(sock.detach())  # sock.close leaves it open for a response that reads from it


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_mutex.acquire, after_in_parent=_mutex.release, after_in_child=_close_in_child)
