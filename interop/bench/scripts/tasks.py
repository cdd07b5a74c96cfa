"""The benchmark's client for asyncio. protocol.py describes its arguments.

Each class imports its own library, so that a side runs without the other being installed.
"""

from __future__ import annotations

import asyncio
import sys
from typing import Any, AsyncContextManager, Awaitable, Callable, Sized

import protocol
from protocol import NAME, Payload


class Latchkey:
    def __init__(self, url: str) -> None:
        import latchkey

        self._agent = latchkey.AsyncAgent(url)

    async def enqueue(self, payload: Payload) -> None:
        await self._agent.enqueue(NAME, payload)

    async def enqueue_many(self, payloads: list[Payload]) -> Sized:
        return await self._agent.enqueue_many(NAME, payloads)

    async def work(self, handlers: int) -> None:
        async def handle(job: Any) -> None:
            protocol.handle(job.value)

        await self._agent.work(NAME, handle, concurrency=handlers)

    def lock(self) -> AsyncContextManager[object]:
        return self._agent.lock(NAME)


class Redis:
    def __init__(self, url: str) -> None:
        import redis.asyncio

        # With a timeout, the lock of a dead holder ends, as in Latchkey.
        self._lock: AsyncContextManager[object] = redis.asyncio.from_url(url).lock(NAME, timeout=10)

    def lock(self) -> AsyncContextManager[object]:
        return self._lock


LIBRARIES: dict[str, Callable[[str], Any]] = {"latchkey": Latchkey, "redis": Redis}


async def enqueue(library: Any, number: int) -> None:
    await library.enqueue(protocol.new_payload(number))


async def bulk(library: Any, number: int) -> None:
    began = protocol.now()
    added = await library.enqueue_many(protocol.new_payloads(number))
    protocol.record_bulk(number, began, added)


async def lock(library: Any, number: int) -> None:
    began = protocol.now()
    async with library.lock():
        pass
    protocol.record(number, began)


async def run_callers(library: Any, operation: Callable[[Any, int], Awaitable[None]], callers: int) -> None:
    async def call(ids: range, pause: float) -> None:
        for number in ids:
            await operation(library, number)
            if pause:
                await asyncio.sleep(pause)

    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    async for line in commands:
        shares, pause = protocol.parse_command(line.decode(), callers)
        await asyncio.gather(*(call(ids, pause) for ids in shares))


async def main(name: str, url: str, task: str, concurrency: str) -> None:
    protocol.start_reporting()
    library = LIBRARIES[name](url)
    if task == "work":
        await library.work(int(concurrency))
    else:
        await run_callers(library, {"enqueue": enqueue, "bulk": bulk, "lock": lock}[task], int(concurrency))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
