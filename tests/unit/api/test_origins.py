"""Web pages and tools are told apart."""

import asyncio
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from api.server.app import App
from api.server.http import Route
from api.server.origins import why_refused

NAMES = ("localhost", "node1")
PAGE = {"Sec-Fetch-Site": "same-origin", "Host": "node1:2375"}


@pytest.mark.parametrize(
    ("headers", "allowed"),
    [
        ({"Host": "docker:2375"}, ""),  # a tool in a network where the engine has this name
        ({"Host": "host.docker.internal:2375"}, ""),
        ({"Host": "node1"}, ""),
        ({"Host": "10.0.0.7:2375"}, ""),
        ({}, ""),
        ({"Host": "node1:2375", "Origin": "http://node1:2375"}, ""),
        ({"Host": "node1:2375", "Origin": "https://ui.example"}, "https://ui.example"),
        ({"Host": "node1:2375", "Origin": "https://any.example"}, "*"),
        (PAGE, ""),
        (PAGE | {"Host": "LOCALHOST:2375"}, ""),
        (PAGE | {"Host": "10.0.0.7:2375"}, ""),
        (PAGE | {"Host": "[fd00::7]:2375"}, ""),
        (PAGE | {"Host": "[::1]"}, ""),
        (PAGE | {"Host": "127.0.0.1"}, ""),
    ],
)
def test_allowed_origins_are_served(headers: dict[str, str], allowed: str) -> None:
    assert why_refused(headers, allowed=allowed, names=NAMES, strict=True) == ""


@pytest.mark.parametrize(
    ("headers", "allowed"),
    [
        ({"Host": "node1:2375", "Origin": "https://evil.example"}, ""),
        ({"Host": "node1:2375", "Origin": "https://evil.example"}, "https://ui.example"),
        ({"Host": "node1:2375", "Origin": "null"}, ""),
        (PAGE | {"Host": "evil.example:2375"}, ""),
        (PAGE | {"Host": "evil.example:2375", "Origin": "http://evil.example:2375"}, ""),
        ({"Host": "evil.example", "Referer": "http://evil.example/"}, ""),
        (PAGE | {"Host": ""}, ""),
    ],
)
def test_foreign_origins_are_refused(headers: dict[str, str], allowed: str) -> None:
    assert "web page" in why_refused(headers, allowed=allowed, names=NAMES, strict=False)


def test_a_page_without_origin_headers_is_detected_by_its_host_header() -> None:
    """By http, and with `referrerPolicy: no-referrer`, a browser sends nothing else."""
    page = {"Host": "evil.example:2375"}
    assert "unrecognized Host header evil.example:2375" in why_refused(page, allowed="", names=NAMES, strict=True)
    assert why_refused(page, allowed="", names=NAMES, strict=False) == ""
    assert why_refused(page, allowed="*", names=NAMES, strict=True) == ""


async def test_host_and_origin_are_checked_only_over_tcp(tmp_path: Path) -> None:
    async def ping(_request: web.Request) -> web.StreamResponse:
        return web.Response(text="OK")

    app, loop = App([Route("GET", "/_ping", ping)], server_name="x", strict=True), asyncio.get_running_loop()
    tcp = await loop.create_server(app.protocol_factory(), "127.0.0.1", 0)
    app.add_listener(tcp)
    app.add_listener(await loop.create_unix_server(app.protocol_factory(), str(tmp_path / "api.sock")))
    ways = (aiohttp.UnixConnector(str(tmp_path / "api.sock")), aiohttp.TCPConnector())
    answers = []
    for way in ways:
        async with aiohttp.ClientSession(
            f"http://127.0.0.1:{tcp.sockets[0].getsockname()[1]}", connector=way
        ) as client:
            for headers in ({"Host": "evil.example"}, {"Origin": "http://evil.example"}, {}):
                async with client.get("/_ping", headers=headers) as answer:
                    answers.append(answer.status)
    await app.close()
    assert answers == [200, 200, 200, 403, 403, 200]
