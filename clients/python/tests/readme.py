"""Runs an excerpt of the README with the names that it leaves to the reader: readme.py FILE NAME."""

import ast
import asyncio
import inspect
import pathlib
import signal
import sys
import threading

import latchkey

names = {
    "asyncio": asyncio,
    "latchkey": latchkey,
    "signal": signal,
    "threading": threading,
    "rows": ["row"],
    "write": lambda row, token: print("wrote", row),
    "mailbox_is_full": lambda to: False,
    "send": lambda to, uid: print("sent to", to),
    "bill": lambda order: print("billed", order["id"]),
}


def handle(job):
    print("started")
    names["stop"].wait()


async def handle_async(job):
    print("started")
    await names["stop"].wait()
    await asyncio.sleep(0.1)  # a cancellation would arrive here


path = pathlib.Path(sys.argv[1])
code = compile(path.read_text(), path, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
if code.co_flags & inspect.CO_COROUTINE:
    names.update(agent=latchkey.AsyncAgent(), handle=handle_async)
    asyncio.run(eval(code, names))
else:
    names.update(agent=latchkey.Agent(), handle=handle)
    exec(code, names)
