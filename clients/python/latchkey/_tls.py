"""TLS to the agent: which certificates are trusted, and a socket that the transport can use like a plain one."""

from __future__ import annotations

import contextlib
import errno
import functools
import pathlib
import socket
import ssl
from typing import TYPE_CHECKING, Callable, TypeVar

from ._errors import Refused, TLSOutage
from ._process import current_process

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

T = TypeVar("T")

NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")  # OpenSSL's reasons for a response in plain HTTP


class TLS:
    """Secures connections to one agent. cacert is a PEM file, or empty for the system's roots."""

    def __init__(self, host: str, cacert: str) -> None:
        self._host = host
        self._cacert = cacert
        self._pem: str | None = None  # the last valid content of the file
        self._has_connected = False
        try:
            self._load()
        except (OSError, ValueError) as error:
            raise ValueError(f"cacert or LATCHKEY_AGENT_CACERT: {cacert!r} must be a PEM file with certificates: {error}") from None

    def secure(self, plain: socket.socket) -> socket.socket:
        """Returns a socket that replaces plain, after a handshake whose reads have the timeout of plain."""
        with contextlib.suppress(OSError, ValueError):  # the file may be half written
            self._load()
        process = current_process()
        with process.mutex:  # it also keeps a burst of threads from loading the system's roots once each
            sock = _context(self._pem).wrap_socket(plain, server_hostname=self._host, do_handshake_on_connect=False)
            process.add_socket(sock)
        try:
            self._handshake(sock)
        except BaseException:
            sock.close()
            raise
        return sock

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
        with current_process().mutex:
            _context(pem)
        self._pem = pem

    def _handshake(self, sock: ssl.SSLSocket) -> None:
        # Settings that have worked are right. The fault is then the agent's, such as an expired certificate, and is an outage.
        failure = TLSOutage if self._has_connected else Refused
        try:
            _handshake_between_forks(sock)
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


def _handshake_between_forks(sock: ssl.SSLSocket) -> None:
    """Computes under the mutex that a fork takes, and waits without it. A child would hang on a lock that OpenSSL had held."""
    timeout = sock.gettimeout()
    while True:
        sock.setblocking(False)
        try:
            with current_process().mutex, contextlib.suppress(ssl.SSLWantReadError):
                return sock.do_handshake()
        finally:
            sock.settimeout(timeout)
        socket.socket.recv(sock, 1, socket.MSG_PEEK)  # waits for the agent's next encrypted byte


def _with_last_look(sock: ssl.SSLSocket, read: Callable[[], T]) -> T:
    """Repeats a read that has timed out, without waiting.

    Unlike a plain socket, ssl counts its wait for the GIL, and then times out without looking at what has arrived.
    """
    with contextlib.suppress(socket.timeout):
        return read()
    timeout = sock.gettimeout()
    sock.setblocking(False)
    try:
        return read()
    except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
        raise socket.timeout("timed out") from None
    finally:
        sock.settimeout(timeout)


class _Socket(ssl.SSLSocket):
    """Adds what SSLSocket lacks: peeking at one byte, closing the sending half, and the errors of a plain socket."""

    _peeked = b""

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        """Returns at most one byte. http.client reads with recv_into."""
        try:
            byte = self._peeked or _with_last_look(self, functools.partial(super().recv, 1))
        except ssl.SSLWantReadError as error:
            raise BlockingIOError from error
        self._peeked = byte if flags & socket.MSG_PEEK else b""
        return byte

    def recv_into(self, buffer: WriteableBuffer, nbytes: int | None = None, flags: int = 0) -> int:
        if self.fileno() < 0:  # in a forked child, OpenSSL still has the number of the closed descriptor
            raise OSError(errno.EBADF, "the socket is closed")
        if not self._peeked:
            return _with_last_look(self, functools.partial(super().recv_into, buffer, nbytes, flags))
        memoryview(buffer)[:1] = self.recv(1)
        return 1

    def sendall(self, data: ReadableBuffer, flags: int = 0) -> None:
        try:
            super().sendall(data, flags)
        except ssl.SSLEOFError as error:
            raise BrokenPipeError from error

    def shutdown(self, how: int) -> None:
        socket.socket.shutdown(self, how)  # SSLSocket would stop decrypting
