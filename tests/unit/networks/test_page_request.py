"""A page's status, from real servers."""

import asyncio
import contextlib
from urllib.parse import urlsplit

import pytest

from api.rules.rollout import pagestatus
from api.types.readiness import NO_RESPONSE, PageRequest
from base.http.heads import ResponseHead
from lab.paths import TOOLS
from worker.engine.networks.httpproxy import pagerequest
from worker.engine.syscalls import netns

NODE = TOOLS / "node/bin/node"
HTTP2_SERVER = """
const server = require("http2").createServer((request, response) => {
    response.statusCode = request.authority + request.url === "shop.test/api/" ? 418 : 404;
    response.end();
});
server.listen(0, "127.0.0.1", () => console.log(server.address().port));
"""


@pytest.fixture(autouse=True)
def own_namespace(monkeypatch):
    """Entering one needs root."""
    monkeypatch.setattr(netns, "call", lambda namespace, work: work())


async def ask(response, **options):
    """Returns the status, and the lines of the request. Without a `response`, the server stays silent."""
    lines, done = [], asyncio.Event()

    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            lines.extend((await reader.readuntil(b"\r\n\r\n")).decode().splitlines())
            if response is None:
                await reader.read()
            else:
                writer.write(response)
        done.set()

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        request = PageRequest(url="https://shop.test/api/", port=server.sockets[0].getsockname()[1], **options)
        status = await pagerequest.request_status(None, "127.0.0.1", request)
        await done.wait()
    return status, lines


PAGES = {
    "/shop/": ResponseHead(302, "/shop/login", ("session=1",)),
    "/shop/plain/": ResponseHead(302, "http://shop.test/shop/login"),
    "/shop/loop/": ResponseHead(301, "https://shop.test/shop/loop/"),
    "/shop/away/": ResponseHead(302, "https://login.test/shop/login"),
    "/shop/other/": ResponseHead(302, "/shop/blog/first"),
    "/shop/up/": ResponseHead(302, "/"),
    "/shop/bare": ResponseHead(200),
}


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/shop/", 500),
        ("/shop/plain/", 401),
        ("/shop/loop/", pagestatus.LOOP),
        ("/shop/away/", 302),
        ("/shop/other/", 302),
        ("/shop/up/", 302),
        ("/shop/bare/", 200),
        ("/shop/missing/", 404),
    ],
)
async def test_only_redirects_within_the_route_are_followed(path, status):
    async def fetch(url, cookies):
        if urlsplit(url).path == "/shop/login":
            return ResponseHead(500 if cookies == "session=1" else 401)
        return PAGES.get(urlsplit(url).path, ResponseHead(404))

    request = PageRequest(url=f"https://shop.test{path}", port=80, paths=["/shop/"], other_paths=["/", "/shop/blog/"])
    assert await pagerequest.follow(request, fetch) == status


async def test_the_request_has_the_headers_of_the_proxy():
    _, lines = await ask(b"", prefix="/api")
    assert lines[0] == "GET / HTTP/1.1"
    assert {"Host: shop.test", "x-forwarded-proto: https", "x-forwarded-prefix: /api"} <= set(lines)


@pytest.mark.parametrize(
    ("response", "status"),
    [
        (b"HTTP/1.0 500 Oops\r\n", 500),
        (b"HTTP/1.1 302 Found\r\nLocation: /api/\r\n\r\n", 302),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", 200),
        (b"", 502),
        (b"-ERR unknown command\r\n", 502),
        pytest.param(b"x" * 200_000, 502, id="an endless line"),
        (None, NO_RESPONSE),
    ],
)
async def test_statuses(monkeypatch, response, status):
    if response is None:
        monkeypatch.setattr(pagerequest, "RESPONSE_S", 0.05)
    assert (await ask(response))[0] == status


@pytest.mark.skipif(not NODE.exists(), reason="needs Node.js 26 on PATH during script/bootstrap --test")
async def test_a_server_of_http2_responds_and_a_closed_port_gives_502():
    server = await asyncio.create_subprocess_exec(NODE, "-e", HTTP2_SERVER, stdout=asyncio.subprocess.PIPE)
    try:
        request = PageRequest(url="https://shop.test/api/", port=int(await server.stdout.readline()), h2c=True)
        assert await pagerequest.request_status(None, "127.0.0.1", request) == 418
    finally:
        server.kill()
        await server.communicate()
    assert await pagerequest.request_status(None, "127.0.0.1", request) == 502


@pytest.mark.parametrize(
    ("response", "expected"),
    [(b"HTTP/1.1 500 Oops\r\n\r\n", 500), (b"-ERR unknown command\r\n", NO_RESPONSE), (b"", NO_RESPONSE)],
)
async def test_a_port_of_unknown_protocol_gets_a_host_header_only_on_request(response, expected):
    requests = []

    async def serve(reader, writer):
        with contextlib.closing(writer):
            requests.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(response)

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        assert await pagerequest.request_port(None, "127.0.0.1", port, "") == expected
        assert await pagerequest.request_port(None, "127.0.0.1", port, "shop.test") == expected
    assert requests[0] == b"GET / HTTP/1.0\r\n\r\n"
    assert requests[1].startswith(b"GET / HTTP/1.1\r\nHost: shop.test\r\n")
    assert await pagerequest.request_port(None, "127.0.0.1", port, "") == 502
