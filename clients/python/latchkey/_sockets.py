"""Connecting sockets that belong to the running process."""

from __future__ import annotations

import contextlib
import os
import socket
import sys

from ._process import current_process


def connect_unix(path: str) -> socket.socket:
    return _connect(socket.AF_UNIX, path, None)


def connect_tcp(host: str, port: int, timeout: float) -> socket.socket:
    """Tries each address of the host, and raises the error of the last."""
    *others, last = [(info[0], info[4]) for info in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    for family, address in others:
        with contextlib.suppress(OSError):
            return _connect(family, address, timeout)
    return _connect(*last, timeout)


def is_reserved(sock: socket.socket) -> bool:
    """Returns whether a socket has one of the last sixteenth of this process's descriptors. The lowest are given out first."""
    if sys.platform == "win32":
        return False
    limit = os.sysconf("SC_OPEN_MAX")
    return limit > 0 and sock.fileno() >= limit - limit // 16


def _connect(family: int, address: str | tuple[object, ...], timeout: float | None) -> socket.socket:
    sock = current_process().new_socket(family)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
    except BaseException:
        sock.close()
        raise
    return sock
