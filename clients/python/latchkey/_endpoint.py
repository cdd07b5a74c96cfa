"""An agent's address and credentials, and the handshake that opens a stream to it."""

from __future__ import annotations

import base64
import contextlib
import copy
import hashlib
import http.client
import io
import json
import os
import re
import selectors
import socket
import urllib.parse
from typing import Any, Callable, cast

from ._errors import LatchkeyError, Refused, Unavailable, from_problem
from ._process import current_process
from ._websocket import WebSocket

Wait = Callable[[socket.socket, int, float], None]  # for a selector's event, for at most that many seconds

PORTS = {"http": 80, "https": 443}
CONNECT_TIME = 5.0  # seconds for each address
SILENCE = 15.0  # seconds that the agent may take beyond a wait
ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
PROXY_ADVICE = ("a proxy must forward WebSockets; in nginx, add: proxy_http_version 1.1; "
                'proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection "upgrade";')


class Endpoint:
    def __init__(self, url: str, token: str, cacert: str) -> None:
        parts = urllib.parse.urlsplit(url if "://" in url else "http://" + url)
        self._path = url.removeprefix("unix://") if parts.scheme == "unix" else ""
        if not self._path and not (parts.scheme in PORTS and parts.hostname):
            raise ValueError(f"the agent's URL {url!r} must be http://HOST:PORT, https://HOST:PORT or unix://PATH")
        if not re.fullmatch("[!-~]*", token):
            raise ValueError("the agent's token must have only printable ASCII characters, and no spaces")
        if not isinstance(cacert, str) or "-----BEGIN" in cacert:  # not quoted: it is long, and may have a private key
            raise ValueError("cacert or LATCHKEY_AGENT_CACERT must be the path of a PEM file, as a str or Path, not its content")
        self._token = token
        self._address = ("localhost", 80) if self._path else (parts.hostname or "", parts.port or PORTS[parts.scheme])
        self._host = "localhost" if self._path else parts.netloc.rpartition("@")[2]
        self._prefix = "" if self._path else urllib.parse.quote(parts.path.rstrip("/"), safe="/%:@!$&'()*+,;=")
        self.location = (self._path, self._address, self._prefix)  # equal for two spellings of one URL
        self._query = ""
        self._tls = None
        if parts.scheme == "https":
            from ._tls import TLS  # Python can be built without ssl
            self._tls = TLS(self._address[0], cacert)
        elif cacert:
            raise ValueError(f"cacert={cacert!r} needs a URL with https://, not {url!r}")

    def with_ttl(self, ttl: str) -> Endpoint:
        """Returns the endpoint for streams whose holds have that TTL. The two share what they know of the agent's TLS."""
        endpoint = copy.copy(self)
        endpoint._query = f"?ttl={ttl}"
        return endpoint

    def open(self, wait: Wait) -> WebSocket:
        """Raises Unavailable or Refused if it gets no stream."""
        try:
            with contextlib.ExitStack() as failure:
                sock = failure.enter_context(self._connect(wait))
                if self._tls:
                    sock = failure.enter_context(self._tls.wrap(sock))
                    self._tls.handshake(sock, lambda event: wait(sock, event, CONNECT_TIME))
                websocket = WebSocket(sock, self._tls.would_block if self._tls else (BlockingIOError,))
                self._upgrade(websocket, wait)
                failure.pop_all()
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"connect to the agent at {self._path or '%s:%d' % self._address}: {error}") from error
        return websocket

    def _connect(self, wait: Wait) -> socket.socket:
        """Tries each address of the host, and raises the error of the last."""
        if self._path:
            return _connect(socket.AF_UNIX, self._path, wait)
        infos = socket.getaddrinfo(*self._address, socket.AF_UNSPEC, socket.SOCK_STREAM)  # eventlet has other keywords
        *others, last = [(info[0], info[4]) for info in infos]
        for family, address in others:
            with contextlib.suppress(OSError):
                return _connect(family, address, wait)
        return _connect(*last, wait)

    def _upgrade(self, websocket: WebSocket, wait: Wait) -> None:
        key = base64.b64encode(os.urandom(16)).decode()
        lines = [
            f"GET {self._prefix}/v1/stream{self._query} HTTP/1.1",
            f"Host: {self._host if self._host.isascii() else self._host.encode('idna').decode()}",
            "Upgrade: websocket",
            "Connection: Upgrade",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {key}",
            f"Latchkey-Caller: {urllib.parse.quote(socket.gethostname(), safe='', errors='replace')}/{os.getpid()}",
        ]
        if self._token:
            lines.append(f"Authorization: Bearer {self._token}")
        websocket.unsent += "\r\n".join([*lines, "", ""]).encode()
        while websocket.unsent:
            wait(websocket.socket, selectors.EVENT_WRITE, SILENCE)
            websocket.flush()

        response = http.client.HTTPResponse(cast(socket.socket, _Reader(websocket, wait)))
        response.begin()
        if response.status != 101:
            raise _refusal(response)
        digest = hashlib.sha1((key + ACCEPT_SUFFIX).encode(), usedforsecurity=False).digest()
        if response.getheader("Sec-WebSocket-Accept") != base64.b64encode(digest).decode():
            raise Refused(f"the response has a wrong Sec-WebSocket-Accept; {PROXY_ADVICE}")


class _Reader(io.BufferedIOBase):
    """Lets http.client parse the response. What follows the response stays in the WebSocket."""

    def __init__(self, websocket: WebSocket, wait: Wait) -> None:
        self._websocket = websocket
        self._wait = wait

    def makefile(self, mode: str) -> _Reader:
        return self

    def read(self, size: int | None = 1) -> bytes:
        unread = self._websocket.unread
        with contextlib.suppress(ConnectionError):  # the end of the connection can be the end of a body
            while len(unread) < (size or 0):
                if not self._websocket.read():
                    self._wait(self._websocket.socket, selectors.EVENT_READ, SILENCE)
        data = bytes(unread[:size])
        del unread[:size]
        return data


def _connect(family: int, address: str | tuple[Any, ...], wait: Wait) -> socket.socket:
    sock = current_process().new_socket(family)
    try:
        sock.setblocking(False)
        if isinstance(address, tuple):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(BlockingIOError):
            sock.connect(address)
        wait(sock, selectors.EVENT_WRITE, CONNECT_TIME)
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))
    except BaseException:
        sock.close()
        raise
    return sock


def _refusal(response: http.client.HTTPResponse) -> LatchkeyError:
    status = response.status
    is_transient = status == 429 or status >= 500 and status not in (501, 505)
    body = response.read(1 << 14)
    if response.getheader("Content-Type") == "application/problem+json":
        with contextlib.suppress(ValueError, LookupError, TypeError):  # a proxy may have problem documents of its own
            problem = json.loads(body)
            if problem["type"] == "urn:latchkey:not-found":
                return Refused("the agent has no route /v1/stream, so it is older than this client, or the URL's path is wrong; "
                               "upgrade the agents first, and then the clients")
            return Unavailable(problem["detail"]) if is_transient else from_problem(problem)
    if b"HTTP request to an HTTPS server" in body:
        return Refused("the agent is an HTTPS server; use a URL with https://")
    detail = f"status {status} is not from the agent: {body[:200]!r}"
    return Unavailable(detail) if is_transient else Refused(f"{detail}; {PROXY_ADVICE}")
