"""The Python side of interop/agent/tls_test.go: tls.py SCENARIO NAME. clients/node/tests/tls.mjs is its twin.

The variable CLIENT is python or asyncio. CACERT_OPTION is the option cacert, and CACERT_BYTES is the same as bytes.
"""

import asyncio
import logging
import os
import select
import signal
import socket
import ssl
import sys
import threading

import latchkey

scenario, name = sys.argv[1:]
options = {"timeout": 300, "cacert": os.environb.get(b"CACERT_BYTES") or os.environ.get("CACERT_OPTION")}


def say(*words):
    print(*words, flush=True)


class Blocking:
    def __init__(self):
        self.agent = latchkey.Agent(**options)

    def run(self, call):
        call()

    def enqueue(self):
        self.agent.enqueue(name, 1)

    def lock(self):
        self.agent.lock(name).release()

    def take(self):
        done = threading.Event()
        self.agent.work(name, lambda job: done.set(), stop=done)

    def work(self):
        stop = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stop.set())
        self.agent.work(name, lambda job: say("job", job.value, "attempt", job.attempt), concurrency=2, stop=stop)


class Asynchronous:
    def __init__(self):
        self.agent = latchkey.AsyncAgent(**options)

    def run(self, call):
        asyncio.run(call())

    async def enqueue(self):
        await self.agent.enqueue(name, 1)

    async def lock(self):
        async with self.agent.lock(name):
            pass

    async def take(self):
        async def handle(job):
            done.set()

        done = asyncio.Event()
        await self.agent.work(name, handle, stop=done)

    async def work(self):
        async def handle(job):
            say("job", job.value, "attempt", job.attempt)

        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        await self.agent.work(name, handle, concurrency=2, stop=stop)


Client = {"python": Blocking, "asyncio": Asynchronous}[os.environ["CLIENT"]]


def outcomes():
    """Prints the constructor's error, or the outcome of each call."""
    try:
        client = Client()
    except (OSError, ValueError) as error:
        say("constructor:", error)
        return
    for call in (client.enqueue, client.lock, client.take):
        try:
            client.run(call)
            say("ok")
        except latchkey.LatchkeyError as error:
            say(f"{type(error).__name__}: {error}")


def false_timeouts():
    """Each blocking read ends as after another thread has kept the GIL: with a timeout, although data have arrived."""
    read = ssl.SSLSocket.read

    def time_out(sock, *args):
        if sock.gettimeout() == 0 or sock.pending():
            return read(sock, *args)
        select.select([sock], [], [], sock.gettimeout())
        raise socket.timeout

    ssl.SSLSocket.read = time_out
    latchkey.Agent(**options).lock(name, wait=0).release()


def worker():
    logging.basicConfig(filename=f"{name}.errors")
    client = Client()
    client.run(client.work)


if __name__ == "__main__":
    globals()[scenario]()
