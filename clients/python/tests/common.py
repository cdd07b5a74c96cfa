"""What the scenarios of caller.py and async_caller.py share."""

import pathlib
import sys
import unittest

scenario, name = sys.argv[1:]
expect = unittest.TestCase()


def say(*words):
    print(*words, flush=True)


def append(file, *words):
    with open(f"{name}.{file}", "a") as f:
        f.write(" ".join(map(str, words)) + "\n")


def open_sockets():
    return [fd for fd in range(100) if pathlib.Path(f"/dev/fd/{fd}").is_socket()]
