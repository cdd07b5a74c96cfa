"""TLS to the agent, and which certificates are trusted."""

from __future__ import annotations

import contextlib
import functools
import pathlib
import selectors
import socket
import ssl
from typing import Any, Callable

from ._errors import Refused, TLSOutage
from ._process import current_process

NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")  # OpenSSL's reasons for a response in plain HTTP


class TLS:
    """Secures connections to one agent. cacert is a PEM file, or empty for the system's roots."""

    would_block = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

    def __init__(self, host: str, cacert: str) -> None:
        self._host = host
        self._cacert = cacert
        self._pem: str | None = None  # the last valid content of the file
        self._has_connected = False
        try:
            self._load()
        except (OSError, ValueError) as error:
            raise ValueError(f"cacert or LATCHKEY_AGENT_CACERT: {cacert!r} must be a PEM file with certificates: {error}") from None

    def wrap(self, plain: socket.socket) -> socket.socket:
        """Returns a socket that replaces plain, and needs its handshake."""
        with contextlib.suppress(OSError, ValueError):  # the file may be half written
            self._load()
        process = current_process()
        with process.between_forks():
            sock = _context(self._pem).wrap_socket(plain, server_hostname=self._host, do_handshake_on_connect=False)
            return process.add_socket(sock)

    def _load(self) -> None:
        if not self._cacert:
            return
        text = pathlib.Path(self._cacert).read_text(encoding="utf-8-sig", errors="replace")  # comments may have any bytes
        if "\0" in text:  # as in UTF-16, whose blocks ssl would skip
            raise ValueError("not valid text: save it as UTF-8")
        pem = text.encode("ascii", errors="ignore").decode()  # ssl takes only ASCII, which is all that a block has
        pem = pem.replace("-----BEGIN", "\n-----BEGIN")  # files may have been joined without a line break
        if not pem:
            raise ValueError("it is empty")  # ssl would trust the system's roots instead
        with current_process().between_forks():
            _context(pem)
        self._pem = pem

    def handshake(self, sock: socket.socket, wait: Callable[[int], None]) -> None:
        # Settings that have worked are right. The fault is then the agent's, such as an expired certificate, and is an outage.
        failure = TLSOutage if self._has_connected else Refused
        try:
            _handshake_between_forks(sock, wait)
        except ssl.SSLCertVerificationError as error:
            roots = repr(self._cacert) if self._cacert else "the system's roots"
            raise failure(f"the certificate of the agent at {self._host} is not trusted by {roots}: {error.verify_message}; "
                          "it must be current, name that host, and come from a CA in cacert or LATCHKEY_AGENT_CACERT") from error
        except ssl.SSLError as error:
            if error.reason not in NOT_TLS:
                raise
            raise failure(f"the agent at {self._host} does not speak TLS; "
                          "start it with --listen-cert and --listen-key, or use http://") from error
        self._has_connected = True


@functools.lru_cache(maxsize=16)
def _context(pem: str | None) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=pem)
    context.sslsocket_class = _Socket
    return context


class _Socket(ssl.SSLSocket):
    """Reads and writes between forks, like the handshake. It never blocks."""

    def recv(self, *args: Any, **kwargs: Any) -> bytes:
        with current_process().between_forks():
            return super().recv(*args, **kwargs)

    def send(self, *args: Any, **kwargs: Any) -> int:
        with current_process().between_forks():
            return super().send(*args, **kwargs)


def _handshake_between_forks(sock: socket.socket, wait: Callable[[int], None]) -> None:
    """Computes between forks, and waits outside. A child would hang on a lock that OpenSSL had held."""
    assert isinstance(sock, ssl.SSLSocket)
    while True:
        try:
            with current_process().between_forks():
                return sock.do_handshake()
        except ssl.SSLWantReadError:
            wait(selectors.EVENT_READ)
        except ssl.SSLWantWriteError:
            wait(selectors.EVENT_WRITE)
