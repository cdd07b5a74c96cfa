"""Letting a handler's thread write a small frame itself, which takes half the CPU time of asking the stream's thread.

A mutex would not do. A signal handler can run between any two bytecodes of the main thread, and then raise, take long, or
wait for the stream. So the right to write is a record in a deque. One call into C takes the last record, sends, and puts
back a new record with the result. No bytecode runs meanwhile.
"""

from __future__ import annotations

import collections
import operator
import socket
import sys
import types
from typing import Any


class Turn:
    """The right to write to a socket. Any thread may call send. The socket's owner has the turn at first."""

    def __init__(self, sock: socket.socket) -> None:
        self.total = 0  # the sizes of all calls of send, up to the owner's last take
        self._socket = sock
        # With TLS, gevent or PyPy, send may have bytecode, so only the owner writes.
        self._is_lent = sys.implementation.name == "cpython" and isinstance(sock.send, types.BuiltinMethodType)
        self._free: collections.deque[list[Any]] = collections.deque()  # the total, the last frame, and its bytes that were sent
        self._is_taken = True
        self.is_wanted = False  # the owner waits for the turn

    def take(self, unsent: bytearray) -> bool:
        """Returns whether the owner has the turn. It puts what is left of another thread's frame at the start of unsent."""
        if not self._is_taken:
            try:
                self.total, frame, count = self._free.pop()
            except IndexError:
                self.is_wanted = True
                return False
            unsent[:0] = frame[count:]
            self._is_taken = True
            self.is_wanted = False
        return True

    def give_back(self) -> None:
        """The owner has written whole frames."""
        if self._is_lent:
            self._is_taken = False
            self._free.append([self.total, b"", 0])

    def send(self, frame: bytes, size: int) -> int:
        """Returns the new total if the frame is on the socket. After 0, the owner must write, and may also send the frame."""
        unclaimed = {None: frame}
        try:
            last = self._free[0]
            if self.is_wanted or last[2] < len(last[1]):
                return 0
            record = [last[0] + size, frame]
            claim = map(self._free.remove, [last])  # raises if another thread was faster
            count = map(self._socket.send, map(unclaimed.pop, claim))
            self._free.extend(map(operator.iadd, [record], [count]))
        except (IndexError, ValueError, OSError) as error:
            if error.__traceback__ and error.__traceback__.tb_next:  # it is a signal handler's
                raise
            if not unclaimed:
                self._free.append([*record, 0])
            return 0
        return int(record[0]) if record[2] == len(frame) else 0
