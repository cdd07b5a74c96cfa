"""The frames of a WebSocket (RFC 6455), on a socket that does not block."""

from __future__ import annotations

import random
import socket
import struct
import time

from ._turn import Turn

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
FINAL = MASKED = 0x80
READ_BYTES = 1 << 16  # more than a TLS record, so that no decrypted byte stays hidden from a selector

Message = tuple[int, bytes]  # the opcode and the payload

_masks = random.Random()


def encode(opcode: int, payload: bytes) -> bytes:
    size = len(payload)
    if size < 126:
        header = struct.pack("!BB", FINAL | opcode, MASKED | size)
    elif size < 1 << 16:
        header = struct.pack("!BBH", FINAL | opcode, MASKED | 126, size)
    else:
        header = struct.pack("!BBQ", FINAL | opcode, MASKED | 127, size)
    mask = _masks.randbytes(4)
    masked = int.from_bytes(payload, "little") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "little")
    return header + mask + masked.to_bytes(size, "little")


class WebSocket:
    """The client's end. One thread uses it, apart from turn.send. would_block has the errors with which the socket says so."""

    def __init__(self, sock: socket.socket, would_block: tuple[type[OSError], ...]) -> None:
        self.socket = sock
        self.unsent = bytearray()
        self._would_block = would_block
        self.unread = bytearray()
        self._fragments: list[Message] = []
        self.turn = Turn(sock)

    def send(self, opcode: int, payload: bytes) -> None:
        """Adds a message for flush."""
        self.unsent += encode(opcode, payload)

    def flush(self) -> None:
        """Writes as much as the socket takes."""
        if not self.turn.take(self.unsent):
            return
        try:
            while self.unsent:
                del self.unsent[:self.socket.send(self.unsent)]
        except self._would_block:
            return
        self.turn.give_back()

    def close(self) -> None:
        for _ in range(100):  # a thread that is about to write has the descriptor's number
            if self.turn.take(self.unsent):
                break
            time.sleep(0.01)
        self.socket.close()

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
