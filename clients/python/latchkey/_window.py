"""Putting frames into messages and taking them out, with the window and the pieces of docs/internals/stream.md."""

from __future__ import annotations

import collections
import json
import re
from typing import Any, Callable, Iterator, Optional

from ._websocket import BINARY, TEXT, Message

PIECE_BYTES = ACK_BYTES = 16 << 10
WINDOW_BYTES = 64 << 10
STRING_OR_BRACE = r'"[^"\\]*(?:\\.[^"\\]*)*"|[{}]'

Action = Callable[[], object]
Notice = dict[str, Any]
_Order = tuple[int, Callable[[], str], Optional[Action]]


class Window:
    """Orders leave in their order, as far as the window allows. A frame's text is ASCII."""

    def __init__(self) -> None:
        self.urgent: list[str] = []  # whole frames that do not wait for the window
        self._orders: collections.deque[_Order] = collections.deque()
        self._large = memoryview(b"")  # what is left of the first order, once its pieces have begun
        self._large_size = 0
        self._sent = 0
        self._acknowledged = 0
        self._unacknowledged: collections.deque[tuple[int, Action]] = collections.deque()
        self._received = 0
        self._reported = 0
        self._pieces = bytearray()

    def add(self, n: int, fields: Callable[[], str], on_ack: Action | None = None) -> None:
        """Queues an order. fields is called when it is the order's turn, and returns nothing to drop the order."""
        self._orders.append((n, fields, on_ack))

    def pack(self) -> list[Message]:
        """Returns the messages that may be sent now."""
        messages: list[Message] = []
        frames, self.urgent = self.urgent, []
        on_acks: list[Action] = []
        room = self._acknowledged + WINDOW_BYTES - self._sent
        while self._orders and room > 0:
            if self._large:
                messages.append((BINARY, bytes(self._large[:PIECE_BYTES])))
                self._large = self._large[PIECE_BYTES:]
                room -= len(messages[-1][1])
                continue
            is_last = self._large_size > 0  # a short frame must precede the next pieces
            frame = self._next_frame(on_acks)
            if frame:
                frames.append(frame)
                room -= len(frame) + 1
            if is_last:
                messages.append(_text(frames))
                frames = []
        if frames:
            messages.append(_text(frames))
        self._sent += sum([len(payload) for _, payload in messages])
        self._unacknowledged.extend([(self._sent, on_ack) for on_ack in on_acks])
        return messages

    def _next_frame(self, on_acks: list[Action]) -> str:
        """Returns nothing for an order that is dropped, or whose pieces must go first."""
        n, get_fields, on_ack = self._orders[0]
        fields = f'"size":{self._large_size}' if self._large_size else get_fields()
        frame = f'{{"n":{n},{fields}}}'
        self._large_size = len(frame) if len(frame) > PIECE_BYTES else 0
        if self._large_size:
            self._large = memoryview(frame.encode())
            return ""
        self._orders.popleft()
        if on_ack:
            on_acks.append(on_ack)
        return fields and frame

    def acknowledge(self, count: int) -> None:
        self._acknowledged = count
        while self._unacknowledged and self._unacknowledged[0][0] <= count:
            self._unacknowledged.popleft()[1]()

    def unpack(self, opcode: int, payload: bytes) -> list[Notice]:
        """Returns the notices that a message completes."""
        self._received += len(payload)
        if self._received - self._reported >= ACK_BYTES:
            self._reported = self._received
            self.urgent.append(f'{{"do":"ack","bytes":{self._received}}}')
        if opcode == BINARY:
            self._pieces += payload
            return []
        notices = _decode(payload.decode())
        for notice in notices:
            if "size" in notice:
                notice.update(_decode_frame(self._pieces[-notice["size"]:].decode()))
                self._pieces.clear()
        return notices


def _text(frames: list[str]) -> Message:
    return TEXT, f"[{','.join(frames)}]".encode()


def _decode(message: str) -> list[Notice]:
    try:
        notices: list[Notice] = json.loads(message)
    except (ValueError, RecursionError):
        notices = [_decode_frame(frame) for frame in _split(message)]
    return notices


def _decode_frame(frame: str) -> Notice:
    """Turns a job's result that is too deep for Python, or has too long a number, into a problem of its own call."""
    try:
        notice: Notice = json.loads(frame)
    except (ValueError, RecursionError) as error:
        head = frame[:frame.index('"body":')]  # the body is the last field
        problem = {"type": "", "status": 400, "detail": f"Python cannot decode the job's result: {error}"}
        notice = json.loads(f'{head}"status":400,"body":{json.dumps(problem)}}}')
    return notice


def _split(message: str) -> Iterator[str]:
    """Yields the frames of a message without decoding them."""
    depth = start = 0
    for token in re.finditer(STRING_OR_BRACE, message):
        if depth == 0:
            start = token.start()
        depth += {"{": 1, "}": -1}.get(token[0], 0)
        if depth == 0:
            yield message[start:token.end()]
