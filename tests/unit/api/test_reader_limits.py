"""A reader cannot exhaust the daemon, or starve other clients."""

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from api.server.access import limits, readers
from api.server.access.control import AccessControl
from api.server.access.identity import Identity, Role
from api.server.app import App
from api.server.http import Route, raw_stream, reply
from tests.support.waiting import DEADLINE_S
from tests.unit.api.test_audit import Recorder

Client = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def burn(seconds: float) -> None:
    """Holds the loop without CPU time, as on a host that gives its cores to others."""
    time.sleep(seconds)


class Server:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.documents = self.streams = self.streams_max = 0
        self.writers: list[asyncio.StreamWriter] = []
        routes = [
            Route("GET", "/version", self.slow),
            Route("GET", "/info", self.large),
            Route("GET", "/swarm/logs", self.stream),
            Route("GET", "/swarm/logs/search", self.stream),
            Route("GET", "/nodes", self.stream),
            Route("GET", "/unlisted", self.slow),
        ]
        self.app = App(routes, server_name="test", access=AccessControl(Recorder()))

    async def slow(self, request: web.Request) -> web.StreamResponse:
        burn(0.02)
        return reply(request, {})

    async def large(self, request: web.Request) -> web.StreamResponse:
        self.documents += 1
        return reply(request, {"Name": "x" * 2_000_000})

    async def stream(self, request: web.Request) -> web.StreamResponse:
        response = await raw_stream(request, "text/plain")
        self.streams += 1
        self.streams_max = max(self.streams_max, self.streams)
        for _ in range(10):
            burn(0.02)
            await response.write(b"line\n")
            await asyncio.sleep(0)
        self.streams -= 1
        return response

    async def connect(self, role: Role = Role.READER) -> Client:
        client = await asyncio.open_unix_connection(self.directory / role)
        self.writers.append(client[1])
        return client

    async def send(self, path: str, role: Role = Role.READER) -> asyncio.StreamReader:
        reader, writer = await self.connect(role)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
        return reader

    async def get(self, path: str, role: Role = Role.READER) -> bytes:
        return await (await self.send(path, role)).read()


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    found, loop = Server(tmp_path), asyncio.get_running_loop()
    for role in (Role.READER, Role.ADMIN):
        found.app.add_listener(await loop.create_unix_server(found.app.protocol_factory(role), tmp_path / role))
    yield found
    for writer in found.writers:
        writer.transport.abort()
    await found.app.close()


async def test_an_unlisted_route_is_denied_and_a_stream_is_no_document(server: Server) -> None:
    assert b" 403 " in await server.get("/unlisted")
    assert b" 200 " in await server.get("/unlisted", Role.ADMIN)
    refused = await server.get("/nodes")
    assert b" 500 " in refused
    assert refused.endswith(b'{"message":"<hidden>"}\n')


async def test_connections_are_limited_for_readers_only(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONNECTIONS_EACH", 3)
    held = [await server.connect() for _ in range(3)]
    assert b"too many connections" in await server.get("/version")
    assert b" 200 " in await server.get("/version", Role.ADMIN)
    held[0][1].write_eof()
    await held[0][0].read()
    assert b" 200 " in await server.get("/version")


@pytest.mark.parametrize("paths", [["/version"] * 10, ["/swarm/logs"]], ids=["documents", "stream"])
async def test_readers_get_a_share_of_the_loop(
    server: Server, paths: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "BURST_S", 0.0)
    began = time.monotonic()
    assert all(b" 200 " in response for response in await asyncio.gather(*map(server.get, paths)))
    assert time.monotonic() - began > 8 * 0.02 / limits.LOOP_SHARE


async def test_a_reader_does_not_wait_for_the_excess_of_another() -> None:
    known = limits.ReaderLimits()
    known.account_of(Identity("ann", "unix", Role.READER)).charge(3600)
    async with asyncio.timeout(30):
        await known.account_of(Identity("traefik", "tls", Role.READER)).wait()


def test_containers_that_run_as_root_have_their_own_accounts() -> None:
    known = limits.ReaderLimits()
    one, other = (known.account_of(Identity(name, "container", Role.READER, uid=0)) for name in ("a", "b"))
    assert one is not other


async def test_unread_responses_do_not_pile_up(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readers, "SEND_S", 3600)
    clients = [await server.send("/info") for _ in range(3 * limits.RESPONSES_EACH)]
    for client in clients[: limits.RESPONSES_EACH]:
        await client.readline()
    assert b" 200 " in await server.get("/swarm/logs")  # sent after all of them
    assert server.documents == limits.RESPONSES_EACH
    assert all(len(response) > 2_000_000 for response in await asyncio.gather(*(client.read() for client in clients)))


async def test_a_client_that_does_not_read_is_disconnected(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readers, "SEND_S", 0.2)
    for _ in range(limits.RESPONSES_EACH):
        await (await server.send("/info")).readline()
    async with asyncio.timeout(DEADLINE_S):
        assert b" 200 " in await server.get("/version")


async def test_a_reader_has_one_search_at_a_time(server: Server) -> None:
    responses = await asyncio.gather(server.get("/swarm/logs/search"), server.get("/swarm/logs/search"))
    assert ([response.count(b"line") for response in responses], server.streams_max) == ([10, 10], 1)
