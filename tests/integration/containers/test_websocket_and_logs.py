"""Attaching by websocket and reading logs, as clients after API 1.24 do."""

import asyncio
from typing import Any

import aiohttp
import pytest

from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]
SCRIPT = "echo ready; read x; echo got $x; echo problem >&2; read y"
UPGRADE = "Connection: Upgrade\r\nUpgrade: tcp\r\n"


@pytest.mark.promise("1.28/containers.attach-ws.frames")
@pytest.mark.promise(*(f"1.42/containers.attach-ws.query.{name}" for name in ("stdin", "stdout", "stderr")))
def test_a_websocket_has_the_streams_it_asks_for(api: Api) -> None:
    async def texts(api: Api, container: str, **query: Any) -> list[Any]:
        """What the log has for it, frame by frame."""
        url = f"http://shoal{api.url(f'/containers/{container}/attach/ws', {'logs': 1, **query})}"
        connector = aiohttp.UnixConnector(str(api.path))
        async with aiohttp.ClientSession(connector=connector) as session, session.ws_connect(url) as socket:
            return [message.data async for message in socket]

    async def typed(container: str) -> bytes:
        url = f"http://shoal{api.url(f'/containers/{container}/attach/ws', {'stream': 1, 'stdin': 1, 'stderr': 1})}"
        connector = aiohttp.UnixConnector(str(api.path))
        async with aiohttp.ClientSession(connector=connector) as session, session.ws_connect(url) as socket:
            await socket.send_bytes(b"word\n")
            message = await socket.receive(timeout=DEADLINE_S)
            assert message.type is aiohttp.WSMsgType.BINARY
            return bytes(message.data)

    container = api.run("", "sh", "-c", SCRIPT, OpenStdin=True)
    assert asyncio.run(typed(container)) == b"problem\n"  # and nothing of the output
    api.ok("POST", f"/containers/{container}/kill")
    assert b"".join(asyncio.run(texts(api, container, stdout=1))) == b"ready\ngot word\n"
    assert b"".join(asyncio.run(texts(api, container, stderr=1))) == b"problem\n"
    assert asyncio.run(texts(api, container)) == []
    assert "".join(asyncio.run(texts(api.at("1.27"), container, stderr=1))) == "problem\n"
    unnamed = "".join(asyncio.run(texts(api.at("1.27"), container)))
    assert sorted(unnamed.splitlines()) == ["got word", "problem", "ready"]


@pytest.mark.promise("1.40/containers.logs.status.101")
def test_logs_do_not_hijack_the_connection(api: Api) -> None:
    container = api.create("", "echo", "hello")
    api.ok("POST", f"/containers/{container}/start")
    api.ok("POST", f"/containers/{container}/wait")
    with api.hijack("GET", f"/containers/{container}/logs", head=UPGRADE, stdout=1) as stream:
        assert stream.status == 200
        assert b"hello\n" in stream.until(b"hello\n")
    with api.at("1.39").hijack("GET", f"/containers/{container}/logs", head=UPGRADE, stdout=1) as stream:
        assert stream.status == 101


def test_a_followed_log_has_one_frame_in_each_http_chunk(api: Api) -> None:
    container = api.run("", "seq", "3")
    api.ok("POST", f"/containers/{container}/wait")
    with api.hijack("GET", f"/containers/{container}/logs", head="Connection: close\r\n", stdout=1, follow=1) as taken:
        chunks = [b"a\r\n\x01\0\0\0\0\0\0\x02%d\n\r\n" % number for number in (1, 2, 3)]
        assert taken.rest() == b"".join([*chunks, b"0\r\n\r\n"])


def test_a_client_that_selects_no_stream_gets_no_output(api: Api) -> None:
    answer = api("POST", f"/containers/{api.run('', 'sleep', '100')}/attach")
    assert (answer.status, answer.body) == (200, b"")
