"""A plugin decides over each request: by real sockets, with Docker's protocol."""

import asyncio
import base64
import io
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from api.server.app import App
from api.server.http import Route, hijack, read_json, reply
from tests.support.waiting import DEADLINE_S
from worker.engine.pluginclient.finder import Finder
from worker.engine.plugins.authorization import AuthorizationPlugins

REQUEST, RESPONSE = "AuthZPlugin.AuthZReq", "AuthZPlugin.AuthZRes"


class Oracle:
    """The plugin: what it was asked, and what it is to say; and a client of the API that it guards."""

    def __init__(self, directory: Path) -> None:
        self.asked: list[tuple[str, dict[str, Any]]] = []
        self.verdicts: dict[str, dict[str, Any]] = {}
        self.made: list[object] = []
        self.directory = directory

    async def serve(self, request: web.Request) -> web.Response:
        method = request.path.strip("/")
        self.asked.append((method, json.loads(await request.read())))
        return web.json_response(self.verdicts.get(method, {"Allow": True}))

    async def make(self, request: web.Request) -> web.StreamResponse:
        self.made.append(await read_json(request, dict))
        return reply(request, {"Id": "x"}, 201)

    async def load(self, request: web.Request) -> web.StreamResponse:
        return web.Response(text=str(len(await request.read())))

    async def grpc(self, request: web.Request) -> web.StreamResponse:
        stream = await hijack(request)
        self.made.append(await stream.read())
        await stream.close()
        return stream.response

    async def post(self, path: str, body: bytes, **headers: str) -> tuple[int, str]:
        connector = aiohttp.UnixConnector(str(self.directory / "api.sock"))
        async with (
            aiohttp.ClientSession(connector=connector, skip_auto_headers=["Content-Type"]) as session,
            session.post(f"http://docker{path}", data=io.BytesIO(body), headers=headers) as response,
        ):
            return response.status, await response.text()


@pytest.fixture
async def judge(tmp_path: Path) -> AsyncIterator[Oracle]:
    judge = Oracle(tmp_path)
    plugin = web.Application()
    plugin.router.add_post("/{method}", judge.serve)
    runner = web.AppRunner(plugin)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "judge.sock")).start()
    app = App(
        [
            Route("POST", "/containers/create", judge.make),
            Route("POST", "/auth", judge.make),
            Route("POST", "/images/load", judge.load),
            Route("POST", "/grpc", judge.grpc),
        ],
        server_name="x",
    )
    app.authz = AuthorizationPlugins(["judge", "judge"], Finder([tmp_path], []))
    loop = asyncio.get_running_loop()
    app.add_listener(await loop.create_unix_server(app.protocol_factory(), str(tmp_path / "api.sock")))
    yield judge
    await app.close()
    await runner.cleanup()


@pytest.mark.parametrize("headers", [{"Content-Type": "application/json"}, {}])
async def test_the_plugin_sees_request_and_response_but_no_password(judge: Oracle, headers: dict[str, str]) -> None:
    secret = {"X-Registry-Auth": "secret"}
    assert (await judge.post("/v1.44/containers/create?name=a", b'{"Image": "i"}', **headers, **secret))[0] == 201
    assert judge.made == [{"Image": "i"}]
    (before, asked), (after, told) = judge.asked
    assert (before, after) == (REQUEST, RESPONSE)
    assert (asked["RequestMethod"], asked["RequestUri"]) == ("POST", "/v1.44/containers/create?name=a")
    assert base64.b64decode(asked["RequestBody"]) == b'{"Image": "i"}'
    assert (told["ResponseStatusCode"], json.loads(base64.b64decode(told["ResponseBody"]))) == (201, {"Id": "x"})
    assert "secret" not in json.dumps(judge.asked)


async def test_the_plugin_sees_a_chunked_body(judge: Oracle) -> None:
    reader, writer = await asyncio.open_unix_connection(judge.directory / "api.sock")
    head = b"POST /containers/create HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
    writer.write(head + b'Transfer-Encoding: chunked\r\n\r\n5\r\n{"a":\r\n2\r\n1}\r\n0\r\n\r\n')
    assert b" 201 " in await reader.readline()
    writer.close()
    await writer.wait_closed()
    assert base64.b64decode(judge.asked[0][1]["RequestBody"]) == b'{"a":1}'


async def test_the_plugin_sees_neither_password_nor_token_of_a_login(judge: Oracle) -> None:
    login = {"username": "me", "password": "secret"}
    assert (await judge.post("/v1.44/auth", json.dumps(login).encode()))[0] == 201
    assert judge.made == [login]
    assert [(told["RequestUri"], told["RequestBody"], told["ResponseBody"]) for _, told in judge.asked] == [
        ("/v1.44/auth", "", "")
    ] * 2


async def test_a_request_that_the_plugin_denies_is_not_executed(judge: Oracle) -> None:
    judge.verdicts[REQUEST] = {"Allow": False, "Msg": "not you"}
    status, text = await judge.post("/containers/create", b"{}")
    assert (status, json.loads(text)) == (403, {"message": "authorization denied by plugin judge: not you"})
    assert judge.made == []
    judge.verdicts = {RESPONSE: {"Allow": False}}
    assert (await judge.post("/containers/create", b"{}"))[0] == 403


async def test_requests_are_denied_while_the_plugin_is_unreachable(judge: Oracle) -> None:
    judge.verdicts[REQUEST] = {"Allow": True, "Err": "I am confused"}
    assert (await judge.post("/containers/create", b"{}"))[0] == 500
    (judge.directory / "judge.sock").unlink()
    assert (await judge.post("/containers/create", b"{}"))[0] == 500
    assert judge.made == []


async def test_streamed_responses_are_not_buffered_for_the_plugin(judge: Oracle) -> None:
    assert await judge.post("/images/load", b"x" * 20_000_000) == (200, "20000000")
    assert judge.asked[0][1]["RequestBody"] == ""


@pytest.mark.parametrize("allow", [True, False])
async def test_the_plugin_authorizes_grpc_without_an_upgrade(judge: Oracle, allow: bool) -> None:
    judge.verdicts[REQUEST] = {"Allow": allow}
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    reader, writer = await asyncio.open_unix_connection(judge.directory / "api.sock")
    writer.write(preface)
    async with asyncio.timeout(DEADLINE_S):
        response = await reader.read()
    writer.close()
    assert [(asked["RequestMethod"], asked["RequestUri"]) for _, asked in judge.asked] == [("POST", "/grpc")]
    assert (judge.made, response[:12]) == (([preface], b"") if allow else ([], b"HTTP/1.1 403"))
