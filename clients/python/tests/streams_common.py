"""What the scenarios of streams.py and async_streams.py share."""

import ctypes
import os
import sys

from common import say

CALLERS = 16
NESTERS = 1500
LARGE_JOB = 1023 * 1024  # bytes
HOUR = 3600
ODD_NAMES = ("/{}", "{}/", "{}//", "{}/./b", "{}/../b", "../../{}", "{}/%2F?#+;'\u00e4\U0001f511 ")


def block():
    """Returns at the end of the input. It keeps the GIL all the time, unless $BLOCK is loop."""
    libc = ctypes.CDLL(None) if os.environ.get("BLOCK") == "loop" else ctypes.PyDLL(None)
    libc.write(1, b"blocked\n", 8)
    libc.read(0, ctypes.create_string_buffer(1), 1)


def outlive_parent():
    say("forked")
    sys.stdin.read()
    say("alive")
    os._exit(0)
