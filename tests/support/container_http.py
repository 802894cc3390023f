"""Shared by the tests of container http."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import msgspec
import pytest_asyncio

from api.server.app import App
from api.server.routers import container
from api.server.routers import exec as exec_router
from tests.support.waiting import DEADLINE_S
from tests.unit.containers.conftest import Bench


class Client:
    """Requests at v1.24."""

    def __init__(self, session: aiohttp.ClientSession, socket: str) -> None:
        self.session = session
        self.socket = socket

    async def __call__(self, method: str, path: str, body: Any = None, **query: str) -> tuple[int, Any]:
        url = f"http://x/v1.24{path}"
        async with self.session.request(method, url, json=body, params=query) as response:
            data = await response.read()
            return response.status, msgspec.json.decode(data) if data else None

    async def hijack(
        self, path: str, *, upgrade: bool = True, body: bytes = b""
    ) -> tuple[str, asyncio.StreamReader, asyncio.StreamWriter]:
        """POST, and the connection after the head."""
        reader, writer = await asyncio.open_unix_connection(self.socket)
        head = f"POST /v1.24{path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n"
        head += "Content-Type: application/json\r\n" if body else ""
        head += "Connection: Upgrade\r\nUpgrade: tcp\r\n" if upgrade else ""
        writer.write(head.encode() + b"\r\n" + body)
        async with asyncio.timeout(DEADLINE_S):
            return (await reader.readuntil(b"\r\n\r\n")).decode(), reader, writer


@pytest_asyncio.fixture
async def client(bench: Bench) -> AsyncIterator[Client]:
    routes = [*container.routes(bench.containers), *exec_router.routes(bench.containers.execs)]
    app = App(routes, server_name="Shoal/test")
    path = str(bench.directory / "s.sock")
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), path))
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(path)) as session:
        yield Client(session, path)
    await app.close()
