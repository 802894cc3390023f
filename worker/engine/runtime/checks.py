"""The daemon's end of the check runner (`checkrunner.py`). It starts with the first health check, and again if it has
died."""

import asyncio
import itertools
import json
from typing import Any

from api.errors import Internal
from worker.engine.runtime.zygote_link import ZygoteLink


class _Connection(asyncio.Protocol):
    def __init__(self) -> None:
        self.waiting: dict[int, asyncio.Future[dict[str, Any] | None]] = {}
        self.lost = False
        self._received = b""

    def data_received(self, data: bytes) -> None:
        *lines, self._received = (self._received + data).split(b"\n")
        for response in map(json.loads, lines):
            if (waiter := self.waiting.get(response["id"])) is not None and not waiter.done():
                waiter.set_result(response)

    def connection_lost(self, error: Exception | None) -> None:
        self.lost = True
        for waiter in self.waiting.values():
            if not waiter.done():
                waiter.set_result(None)


class CheckClient:
    def __init__(self, zygote: ZygoteLink) -> None:
        self._zygote = zygote
        self._lock = asyncio.Lock()
        self._runner: tuple[asyncio.Transport, _Connection] | None = None
        self._ids = itertools.count()

    async def run(self, request: dict[str, Any]) -> dict[str, Any]:
        """The runner's response. Raises Internal."""
        async with self._lock:
            if self._runner is None or self._runner[1].lost:
                control = await self._zygote.fork_monitor({"check_runner": True})
                control.setblocking(False)
                self._runner = await asyncio.get_running_loop().create_unix_connection(_Connection, sock=control)
            transport, connection = self._runner
        response, number = None, next(self._ids)
        if not connection.lost:
            connection.waiting[number] = asyncio.get_running_loop().create_future()
            try:
                transport.write(json.dumps(request | {"id": number}).encode() + b"\n")
                response = await connection.waiting[number]
            finally:
                del connection.waiting[number]
        if response is None:
            raise Internal("the process that runs health checks has exited")
        return response

    def close(self) -> None:
        if self._runner is not None:
            self._runner[0].abort()
