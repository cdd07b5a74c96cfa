"""A shop on aiohttp and AsyncAgent, which interop/agent/aiohttp_test.go drives.

POST /orders/NAME numbers an order and charges it under a lock, and then enqueues it. A background worker ships it.
Charging and shipping are requests to $BACKEND_URL. The service prints its own URL, and drains after SIGTERM.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import pathlib
import signal
from typing import Awaitable, Callable

import aiohttp
from aiohttp import web

import latchkey

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

EXECUTOR_THREADS = 2  # fewer than the requests of a burst, on any machine
DISCONNECT_POLL = 0.1  # seconds
LEDGER = pathlib.Path("ledger")


def next_number() -> int:
    """Needs the lock: two calls at once can return the same number."""
    last = int(LEDGER.read_text()) if LEDGER.exists() else 0
    LEDGER.write_text(str(last + 1))
    return last + 1


class Shop:
    def __init__(self, agent: latchkey.AsyncAgent, backend: aiohttp.ClientSession) -> None:
        self._agent = agent
        self._backend = backend
        self._open_orders = 0

    async def order(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        self._open_orders += 1
        try:
            async with self._agent.lock("ledger") as held:
                number = await asyncio.to_thread(next_number)
                held.check()
                await self._call_backend(f"/charge/{name}")
            await self._agent.enqueue("shipments", name)
        finally:
            self._open_orders -= 1
        return web.Response(text=str(number))

    async def count_open_orders(self, request: web.Request) -> web.Response:
        """Responds only if the loop runs and its executor has a free thread."""
        text = await asyncio.to_thread(str, self._open_orders)
        return web.Response(text=text)

    async def ship(self, job: latchkey.AsyncDelivery) -> None:
        await self._call_backend(f"/ship/{job.value}/attempt/{job.attempt}")

    async def _call_backend(self, path: str) -> None:
        async with self._backend.post(path) as response:
            response.raise_for_status()


@web.middleware
async def cancel_on_disconnect(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Does what the option handler_cancellation does since aiohttp 3.9."""
    handling = asyncio.ensure_future(handler(request))
    try:
        while request.transport is not None and not handling.done():
            await asyncio.wait([handling], timeout=DISCONNECT_POLL)
    finally:
        handling.cancel()
    return await handling


@web.middleware
async def limit_time(request: web.Request, handler: Handler) -> web.StreamResponse:
    timeout = float(request.query.get("timeout", 300))
    try:
        return await asyncio.wait_for(handler(request), timeout)
    except asyncio.TimeoutError:
        return web.Response(status=504, text="timeout")


@web.middleware
async def report_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except latchkey.LatchkeyError as error:
        return web.Response(status=503, text=type(error).__name__)


async def serve(shop: Shop, stop: asyncio.Event) -> None:
    """Returns when stop is set and the open requests have their responses."""
    app = web.Application(middlewares=[cancel_on_disconnect, limit_time, report_errors])
    app.router.add_post("/orders/{name}", shop.order)
    app.router.add_get("/open", shop.count_open_orders)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        host, port = runner.addresses[0]
        print(f"http://{host}:{port}", flush=True)
        await stop.wait()
        print("draining", flush=True)
    finally:
        await runner.cleanup()


async def main() -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(EXECUTOR_THREADS))
    agent = latchkey.AsyncAgent()
    async with aiohttp.ClientSession(os.environ["BACKEND_URL"]) as backend:
        shop = Shop(agent, backend)
        await asyncio.gather(serve(shop, stop), agent.work("shipments", shop.ship, concurrency=4, stop=stop))


if __name__ == "__main__":
    asyncio.run(main())
