"""The HTTP server on a real socket: errors, headers, hijacked streams."""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio
from aiohttp import web

from api import errors
from api.server.app import App, Router
from api.server.http import Route, empty_response, hijack, json_stream, raw_stream, read_json, reply
from api.server.routers import system
from api.types.auth import AuthConfig
from api.types.base import Api
from api.types.event import EventActor, EventMessage
from api.types.system import SystemInfo, VersionInfo
from api.wire import versions
from tests.support.waiting import DEADLINE_S

NEWEST = versions.format_version(versions.NEWEST)

Send = Callable[..., Awaitable[tuple[int, dict[str, str], bytes]]]


class Body(Api):
    image: str
    count: int = 0


class Fail(Exception):
    pass


class FakeEvents:
    def __init__(self, count: int) -> None:
        self._count = count

    async def __aiter__(self) -> AsyncIterator[msgspec.Struct]:
        yield EventMessage(type="x", action="y", actor=EventActor(id="z"), time=0, time_ns=self._count)

    def close(self) -> None:
        pass


class FakeSystem:
    """Answers with fixed values."""

    async def info(self) -> SystemInfo:
        raise errors.Unavailable("not now")

    def swarm_state(self) -> str:
        return "inactive"

    def replaces_docker(self) -> bool:
        return False

    def version(self) -> VersionInfo:
        return VersionInfo(
            version="1", api_version="1.24", git_commit="", go_version="py", min_api_version="1.24", build_time=""
        )

    def events(
        self, since_ns: int | None, until_ns: int | None, wanted: dict[str, list[str]], *, whole_names: bool = False
    ) -> FakeEvents:
        return FakeEvents(since_ns or 0)

    async def check_auth(self, auth: AuthConfig) -> str:
        return "token" if auth.username else ""


def _routes(log: list[str]) -> list[Route]:
    async def create(request: web.Request) -> web.Response:
        return reply(request, await read_json(request, Body), 201)

    async def raises(request: web.Request) -> web.Response:
        kind = request.match_info["kind"]
        if kind == "crash":
            raise Fail("boom")
        raise getattr(errors, kind)(f"{kind} it is")

    async def echo(request: web.Request) -> web.StreamResponse:
        stream = await hijack(request)
        while data := await stream.read():
            await stream.write(data)
        await stream.write(b"<end>")
        await stream.close()
        return stream.response

    async def refuse(request: web.Request) -> web.StreamResponse:
        raise errors.NotFound("No such exec instance")

    async def slow_change(request: web.Request) -> web.Response:
        await asyncio.sleep(0.05)
        log.append("changed")
        return empty_response()

    async def slow_read(request: web.Request) -> web.Response:
        try:
            await asyncio.Event().wait()
        finally:
            log.append("cancelled")
        return empty_response()

    async def cut(request: web.Request) -> web.StreamResponse:
        response = await raw_stream(request, "text/plain")
        await response.write(b"begun")
        raise errors.Internal("broke in the middle")

    async def talk(request: web.Request) -> web.StreamResponse:
        stream = await json_stream(request)
        await stream.send({"at": "work"})
        assert request.transport is not None
        request.transport.close()  # as it is between the client's leaving and the server's notice
        log.append("nobody listens")
        await stream.send({"at": "work"})
        return stream.response

    async def progress(request: web.Request) -> web.StreamResponse:
        stream = await json_stream(request)
        await stream.fail(errors.NotFound("gone"))
        return stream.response

    return [
        Route("POST", "/things", create),
        Route("GET", "/fail/{kind}", raises),
        Route("POST", "/containers/{name}/attach", echo),
        Route("POST", "/exec/{id}/start", refuse),
        Route("POST", "/slow", slow_change),
        Route("GET", "/slow", slow_read),
        Route("GET", "/images/{name:.+}/json", lambda request: _name(request)),
        Route("GET", "/cut", cut),
        Route("POST", "/progress", progress),
        Route("GET", "/talk", talk),
        *system.routes(FakeSystem()),
    ]


async def _name(request: web.Request) -> web.Response:
    return reply(request, {"name": request.match_info["name"]})


class Served:
    def __init__(self, path: Path, log: list[str]) -> None:
        self.path = path
        self.log = log

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await asyncio.open_unix_connection(str(self.path))

    async def send(
        self, method: str, path: str, body: bytes = b"", **headers: str
    ) -> tuple[int, dict[str, str], bytes]:
        reader, writer = await self.open()
        lines = [f"{method} {path} HTTP/1.1", "Host: x", "Connection: close", f"Content-Length: {len(body)}"]
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        writer.write("\r\n".join([*lines, "", ""]).encode() + body)
        data = await reader.read()
        writer.close()
        await writer.wait_closed()
        head, _, rest = data.partition(b"\r\n\r\n")
        status, *fields = head.decode().split("\r\n")
        return int(status.split()[1]), dict(field.split(": ", 1) for field in fields), rest


@pytest_asyncio.fixture
async def served(tmp_path: Path) -> AsyncIterator[Served]:
    log: list[str] = []
    app = App(_routes(log), server_name="Shoal/test")
    path = tmp_path / "api.sock"
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(path)))
    yield Served(path, log)
    await app.close()


@pytest.mark.promise("general.errors.b1", "general.errors.b2", "general.errors.b3", "general.errors.response.message")
async def test_errors_are_json_with_a_message(served: Served) -> None:
    status, headers, body = await served.send("GET", "/v1.24/nothing")
    assert (status, json.loads(body)) == (404, {"message": "page not found"})
    assert headers["Content-Type"].startswith("application/json")


def test_a_container_is_found_by_the_alias_of_a_link() -> None:
    router = Router([Route("GET", "/containers/task/{id}/json", _name), Route("GET", "/containers/{name}/json", _name)])
    assert router.find("GET", "/containers/app/mysql/json")[1] == {"name": "app/mysql"}
    assert router.find("GET", "/containers/task/abc/json")[1] == {"id": "abc"}
    with pytest.raises(errors.NotFound):
        router.find("GET", "/containers/app/mysql/nothing")


@pytest.mark.parametrize(
    ("asked", "told"), [("//v1.24/nothing?a=1", "/v1.24/nothing?a=1"), ("/v1.24/./x//y/", "/v1.24/x/y/")]
)
async def test_a_client_with_a_slash_too_many_is_sent_to_the_clean_address(
    served: Served, asked: str, told: str
) -> None:
    status, headers, _ = await served.send("GET", asked)
    assert (status, headers["Location"]) == (301, told)


@pytest.mark.parametrize(
    ("kind", "status"),
    [("NotFound", 404), ("InvalidArgument", 400), ("Conflict", 409), ("Forbidden", 403), ("NotInSwarm", 406),
     ("NotSupported", 501), ("Unavailable", 500), ("Unauthorized", 401), ("OutOfSequence", 500), ("crash", 500)],
)  # fmt: skip
async def test_each_error_kind_has_its_http_status(served: Served, kind: str, status: int) -> None:
    found, _, body = await served.send("GET", f"/v1.24/fail/{kind}")
    assert found == status
    assert list(json.loads(body)) == ["message"]


async def test_not_modified_has_no_body(served: Served) -> None:
    status, _, body = await served.send("GET", "/fail/NotModified")
    assert (status, body) == (304, b"")


async def test_every_answer_names_server_version_and_system(served: Served) -> None:
    for path in ("/_ping", "/v1.24/_ping", "/nothing", "/v1.99/info", "/fail/Conflict"):
        _, headers, _ = await served.send("GET", path)
        assert headers["Server"] == "Shoal/test (linux)"
        assert headers["Api-Version"] == versions.format_version(versions.NEWEST)
        assert headers["Ostype"] == "linux"


@pytest.mark.promise("misc.ping.status.200", "misc.ping.b1", "misc.ping.b2")
async def test_ping_answers_get_and_head(served: Served) -> None:
    status, headers, body = await served.send("GET", "/v1.24/_ping")
    assert (status, body) == (200, b"OK")
    assert headers["Content-Type"].startswith("text/plain")
    status, headers, body = await served.send("HEAD", "/_ping")
    assert (status, body, headers["Content-Length"]) == (200, b"", "0")


@pytest.mark.promise(
    "general.unsupported-version.b1",
    "general.unsupported-version.status.400",
    "general.unsupported-version.response.message",
)
async def test_an_unserved_version_is_a_bad_request(served: Served) -> None:
    status, _, body = await served.send("GET", "/v1.99/info")
    assert status == 400
    assert json.loads(body) == {"message": f"client version 1.99 is too new. Maximum supported API version is {NEWEST}"}


@pytest.mark.parametrize(
    ("body", "words"),
    [(b"", "body is missing"), (b"{", "invalid JSON"), (b'{"Image": 3}', "$.Image"), (b"{}", "Image"),
     (b'{"Image": "x", "Count": "y"}', "$.Count")],
)  # fmt: skip
async def test_a_bad_body_names_the_field(served: Served, body: bytes, words: str) -> None:
    status, _, answer = await served.send("POST", "/things", body, Content_Type="application/json")
    assert status == 400
    assert words in json.loads(answer)["message"]


async def test_another_content_type_is_refused(served: Served) -> None:
    status, _, answer = await served.send("POST", "/things", b'{"Image": "x"}', Content_Type="text/plain")
    assert status == 400
    assert "Content-Type" in json.loads(answer)["message"]


async def test_a_name_may_hold_slashes_and_escapes(served: Served) -> None:
    _, _, body = await served.send("GET", "/v1.24/images/a.b:5000/c%2Fd/json")
    assert json.loads(body) == {"name": "a.b:5000/c/d"}


@pytest.mark.promise(
    "further.hijacking.b1", "further.hijacking.b3", "further.hijacking.b4", "further.hijacking.status.101"
)
async def test_a_hijacked_stream_carries_typed_ahead_input_and_half_close(served: Served) -> None:
    reader, writer = await served.open()
    writer.write(
        b"POST /v1.24/containers/x/attach HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nahead "
    )
    head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 101 UPGRADED\r\n")
    assert b"Upgrade: tcp" in head
    assert f"Api-Version: {NEWEST}".encode() in head
    assert await reader.readexactly(6) == b"ahead "
    writer.write(b"later")
    writer.write_eof()
    assert await reader.read() == b"later<end>"
    writer.close()
    await writer.wait_closed()


async def test_output_is_never_sent_together_with_the_response_headers(served: Served) -> None:
    """docker-py would lose such output."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX) as client:
        client.setblocking(False)
        await loop.sock_connect(client, str(served.path))
        await loop.sock_sendall(client, b"POST /containers/x/attach HTTP/1.1\r\nHost: x\r\n\r\nahead")
        await asyncio.sleep(0.1)  # for a server that would write too early
        assert client.recv(65536).endswith(b"\r\n\r\n")
        assert await loop.sock_recv(client, 65536) == b"ahead"


@pytest.mark.promise("further.hijacking.status.200")
async def test_without_upgrade_the_stream_is_a_plain_200(served: Served) -> None:
    reader, writer = await served.open()
    writer.write(b"POST /containers/x/attach HTTP/1.1\r\nHost: x\r\n\r\n")
    writer.write_eof()
    answer = await reader.read()
    assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
    assert answer.endswith(b"\r\n\r\n<end>")
    writer.close()
    await writer.wait_closed()


async def test_a_refused_hijack_leaves_a_plain_connection(served: Served) -> None:
    reader, writer = await served.open()
    body = b"{}"
    for _ in range(2):
        writer.write(
            b"POST /exec/x/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
            b"Content-Length: 2\r\n\r\n" + body
        )
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 404")
        length = int(head.lower().partition(b"content-length: ")[2].split(b"\r\n")[0])
        assert b"No such exec" in await reader.readexactly(length)
    writer.close()
    await writer.wait_closed()


async def test_a_large_stream_is_carried_whole(served: Served) -> None:
    reader, writer = await served.open()
    writer.write(b"POST /containers/x/attach HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
    await reader.readuntil(b"\r\n\r\n")
    sent = bytes(range(256)) * 4096 * 8

    async def feed() -> None:
        for at in range(0, len(sent), 1 << 16):
            writer.write(sent[at : at + (1 << 16)])
            await writer.drain()
        writer.write_eof()

    async with asyncio.TaskGroup() as group:
        group.create_task(feed())
        received = await reader.read()
    assert received == sent + b"<end>"
    writer.close()
    await writer.wait_closed()


async def test_a_change_runs_to_its_end_when_the_client_leaves(served: Served) -> None:
    _, writer = await served.open()
    writer.write(b"POST /slow HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
    await writer.drain()
    await asyncio.sleep(0.01)
    writer.close()
    async with asyncio.timeout(DEADLINE_S):
        while served.log != ["changed"]:
            await asyncio.sleep(0.01)


async def test_a_read_is_cancelled_when_the_client_leaves(served: Served) -> None:
    _, writer = await served.open()
    writer.write(b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
    await writer.drain()
    await asyncio.sleep(0.02)
    writer.close()
    async with asyncio.timeout(DEADLINE_S):
        while served.log != ["cancelled"]:
            await asyncio.sleep(0.01)


async def test_a_client_that_leaves_in_the_middle_of_an_answer_is_no_error(
    served: Served, caplog: pytest.LogCaptureFixture
) -> None:
    await served.send("GET", "/talk")
    await served.send("GET", "/version")  # whatever the first request logs comes before this answer
    assert served.log == ["nobody listens"]
    assert [record for record in caplog.records if record.levelname == "ERROR"] == []


async def test_a_failed_stream_is_aborted_instead_of_ended_normally(served: Served) -> None:
    _, _, body = await served.send("GET", "/cut")
    assert b"begun" in body
    assert not body.endswith(b"0\r\n\r\n")


async def test_a_failure_within_a_json_stream_is_its_last_object(served: Served) -> None:
    _, _, body = await served.send("POST", "/progress")
    assert b'{"errorDetail":{"message":"gone"},"error":"gone"}\r\n' in body


async def test_the_version_response_is_converted_to_the_requested_api_version(served: Served) -> None:
    _, _, body = await served.send("GET", "/v1.24/version")
    assert "MinAPIVersion" not in json.loads(body)


@pytest.mark.promise("misc.auth.status.200", "misc.auth.b3",
                     "misc.auth.response.Status", "misc.auth.response.IdentityToken")  # fmt: skip
async def test_auth_answers_with_a_token_if_there_is_one(served: Served) -> None:
    status, _, body = await served.send("POST", "/auth", b'{"username": "hannibal"}')
    assert (status, json.loads(body)) == (200, {"Status": "Login Succeeded", "IdentityToken": "token"})
    status, _, body = await served.send("POST", "/auth", b"{}")
    assert (status, json.loads(body)) == (200, {"Status": "Login Succeeded", "IdentityToken": ""})


async def test_events_are_streamed_from_a_moment(served: Served) -> None:
    status, _, body = await served.send("GET", "/events?since=5")
    assert status == 200
    assert b'"timeNano":5000000000}\n' in body


@pytest.mark.promise("misc.events.status.400", "misc.events.b18")
async def test_invalid_event_times_are_named_in_the_error(served: Served) -> None:
    status, _, body = await served.send("GET", "/events?since=yesterday")
    assert status == 400
    assert "since" in json.loads(body)["message"]
    assert (await served.send("GET", "/events?since=10&until=5"))[0] == 400
