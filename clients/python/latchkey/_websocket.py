"""The frames of a WebSocket (RFC 6455), on a socket that does not block."""

from __future__ import annotations

import os
import socket
import struct

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
FINAL = MASKED = 0x80
READ_BYTES = 1 << 16  # more than a TLS record, so that no decrypted byte stays hidden from a selector

Message = tuple[int, bytes]  # the opcode and the payload


class WebSocket:
    """The client's end. One thread uses it. would_block has the errors with which the socket says so."""

    def __init__(self, sock: socket.socket, would_block: tuple[type[OSError], ...]) -> None:
        self.socket = sock
        self.unsent = bytearray()
        self._would_block = would_block
        self.unread = bytearray()
        self._fragments: list[Message] = []
        self._masks = bytearray()

    def send(self, opcode: int, payload: bytes) -> None:
        """Adds a message for flush."""
        size = len(payload)
        if size < 126:
            self.unsent += struct.pack("!BB", FINAL | opcode, MASKED | size)
        elif size < 1 << 16:
            self.unsent += struct.pack("!BBH", FINAL | opcode, MASKED | 126, size)
        else:
            self.unsent += struct.pack("!BBQ", FINAL | opcode, MASKED | 127, size)
        self._masks = self._masks or bytearray(os.urandom(1024))
        mask = self._masks[:4]
        del self._masks[:4]
        masked = int.from_bytes(payload, "little") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "little")
        self.unsent += mask + masked.to_bytes(size, "little")

    def flush(self) -> None:
        """Writes as much as the socket takes."""
        try:
            while self.unsent:
                del self.unsent[:self.socket.send(self.unsent)]
        except self._would_block:
            pass

    def read(self) -> bool:
        """Reads once, and returns whether anything had arrived."""
        try:
            data = self.socket.recv(READ_BYTES)
        except self._would_block:
            return False
        if not data:
            raise ConnectionError("the connection was closed")
        self.unread += data
        return True

    def next_message(self) -> Message | None:
        """Returns a text or binary message that has been read in full."""
        while frame := self._next_frame():
            first, payload = frame
            opcode = first & 0x0F
            if opcode == CLOSE:
                raise ConnectionError(f"the stream was closed: {payload[2:].decode(errors='replace')!r}")
            if opcode == PING:
                self.send(PONG, payload)
            elif opcode != PONG:
                self._fragments.append((opcode, payload))
                if first & FINAL:
                    fragments, self._fragments = self._fragments, []
                    return fragments[0][0], b"".join([part for _, part in fragments])
        return None

    def _next_frame(self) -> tuple[int, bytes] | None:
        """Returns the first byte and the payload."""
        unread = self.unread
        if len(unread) < 2:
            return None
        start = {126: 4, 127: 10}.get(unread[1], 2)
        size = unread[1] if start == 2 else int.from_bytes(unread[2:start], "big")
        if len(unread) < start + size:
            return None
        frame = unread[0], bytes(unread[start:start + size])
        del unread[:start + size]
        return frame
