"""A request means the same in each framing: to its handler, and to all that judge it."""

import asyncio
import base64
import logging
import socket
import ssl
import time
from collections.abc import AsyncIterator
from urllib.parse import unquote_plus

import pytest
from hypothesis import given
from hypothesis import strategies as st
from yarl import URL

from api.errors import InvalidArgument
from api.server import app as server_app
from api.server import tls
from api.server.access.control import AccessControl
from api.server.access.identity import Role
from api.server.app import App
from api.server.connection import HELD_BYTES_MAX
from api.server.forms import FORM, FORM_BYTES_MAX
from api.server.http import Route, empty_response, hijack, query_text, raw_stream, read_json, reply
from api.server.routers import buildkit
from api.server.streams import stream_upload_progress
from api.wire import framing
from base import pem
from ca.certificates import create_client_root, issue_for_server
from tests.support.waiting import DEADLINE_S
from tests.unit.api.test_audit import Recorder
from worker.engine.images.progress import run_with_progress


class Server(Recorder):
    """It is also the audit log, the authorization plugin, and the gate for the certificates of stacks."""

    drive = staticmethod(run_with_progress)

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.handled, self.questions, self.gated, self.writers, self.connections = [], [], [], [], []
        self.began, self.ended, self.may_end = asyncio.Event(), asyncio.Event(), asyncio.Event()
        routes = [
            Route("GET", "/version", self.version),
            Route("GET", "/info", self.wait),
            Route("GET", "/events", self.events),
            Route("POST", "/containers/{name}/wait", self.wait, cancellable=True),
            Route("POST", "/containers/{name}/stop", self.wait),
            Route("POST", "/containers/{name}/kill", self.kill),
            Route("POST", "/containers/{name}/attach", self.attach),
            Route("POST", "/containers/create", self.create),
            Route("POST", "/images/load", self.load),
            Route("POST", "/images/create", self.load),
            Route("POST", "/build", self.load),
            *buildkit.routes(self),
        ]
        self.app = App(routes, server_name="test", access=AccessControl(self, lambda: self))
        self.app.authz = self

    async def ask(self, question):
        if not question.response_status_code:
            self.questions.append((question.request_uri, base64.b64decode(question.request_body)))

    async def serve(self, request, route, client, work):
        self.gated.append(query_text(request, "signal"))
        return await work()

    async def version(self, request):
        self.handled.append("version")
        return reply(request, {})

    async def wait(self, request):
        self.began.set()
        try:
            await self.may_end.wait()
        finally:
            self.ended.set()
        return empty_response()

    async def events(self, request):
        response = await raw_stream(request, "text/plain")
        await self.wait(request)
        return response

    async def kill(self, request):
        self.handled.append(query_text(request, "signal"))
        return empty_response()

    async def attach(self, request):
        stream = await hijack(request)
        while data := await stream.read():
            await stream.write(data)
        await stream.close()
        return stream.response

    async def create(self, request):
        self.handled.append(await read_json(request, dict))
        return empty_response()

    async def load(self, request):
        async def work(report):
            report({"status": "Loading", "id": "layer", "progressDetail": {"current": 1}})
            try:
                body = await request.content.read()
                report({"stream": "read"})
                await self.may_end.wait()
                report({"stream": "loaded"})
                self.handled.append((body, query_text(request, "quiet")))
            finally:
                self.ended.set()

        return await stream_upload_progress(request, self, work)

    async def listen(self, role):
        def factory():
            self.connections.append(self.app.protocol_factory(role)())
            return self.connections[-1]

        self.app.add_listener(await asyncio.get_running_loop().create_unix_server(factory, self.directory / role))

    async def send(self, data, role=Role.ADMIN):
        reader, writer = await asyncio.open_unix_connection(self.directory / role)
        self.writers.append(writer)
        writer.write(data)
        return reader, writer

    async def exchange(self, data, role=Role.ADMIN):
        """All that a client reads after it has closed its sending side."""
        reader, writer = await self.send(data, role)
        writer.write_eof()
        return await reader.read()


@pytest.fixture
async def server(tmp_path, caplog) -> AsyncIterator[Server]:
    made = Server(tmp_path)
    for role in (Role.ADMIN, Role.READER, Role.STACK):
        await made.listen(role)
    yield made
    for writer in made.writers:
        writer.close()
    await made.app.close()
    assert not [record for record in caplog.get_records("call") if record.levelno >= logging.ERROR]


pytestmark = pytest.mark.timeout(DEADLINE_S)
VERSION = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
JSON = "Content-Type: application/json"


def post(target, body=b"", *headers, chunked=False):
    length = "Transfer-Encoding: chunked" if chunked else f"Content-Length: {len(body)}"
    if chunked:
        body = b"".join(b"1;a=b\r\n%c\r\n" % byte for byte in body) + b"0\r\nTrailer: 1\r\n\r\n"
    return "\r\n".join((f"POST {target} HTTP/1.1", "Host: x", length, *headers, "", "")).encode() + body


def form(target, body, **options):
    return post(target, body, f"Content-Type: {FORM}", **options)


def statuses(responses):
    return [int(part[2:5]) for part in responses.split(b"HTTP/1.")[1:]]


KILLS = [
    post("/containers/c/kill?signal=HUP"),
    post("/containers/c/kill?signal=HUP", chunked=True),
    post("/containers/c/kill?signal=HUP").replace(b"\r\n", b"\n"),
    b"\r\nPOST /containers/c/kill?signal=HUP HTTP/1.0\r\n\n",
    post("/containers/c/kill?signal=HUP&x=é", b"", "User-Agent: a", "user-agent: b"),
    form("/containers/c/kill", b"signal=HUP"),
    form("/containers/c/kill?x=1", b"y=a b#c&signal=%48UP", chunked=True),
    form("/containers/c/kill?signal=KILL", b"signal=HUP"),
    post("/containers/c/kill", b"signal=HUP", f"Content-Type: {FORM}; charset=utf-8", JSON),
    post("/containers/c/kill?signal=HUP", b"signal=KILL", JSON, f"Content-Type: {FORM}"),
    form("/containers/c/kill?signal=HUP", b'{"a": "&signal=KILL"}'),
]


@pytest.mark.parametrize("data", KILLS)
async def test_all_judge_the_parameters_that_the_handler_gets(server, data):
    assert statuses(await server.exchange(data, Role.STACK)) == [204]
    assert server.handled == server.gated == ["HUP"]
    ((uri, _),) = server.questions
    assert URL(uri, encoded=True).query["signal"] == "HUP"
    assert (await server.entries.get()).summary[0] == "signal=HUP"

    assert statuses(await server.exchange(data, Role.READER)) == [403]
    assert (await server.entries.get()).result == "denied"
    assert server.handled == ["HUP"]


@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("headers", [(), (JSON,), (JSON, "Content-Type: text/plain")])
async def test_all_judge_the_body_that_the_handler_gets(server, headers, chunked):
    body = b'{"Image": "a\xe9", "User": "root"}'
    assert statuses(await server.exchange(post("/containers/create", body, *headers, chunked=chunked))) == [204]
    assert server.handled == [{"Image": "a\ufffd", "User": "root"}]
    assert server.questions == [("/containers/create", body)]
    assert (await server.entries.get()).summary == ["Image=a\ufffd", "User=root"]


@pytest.mark.parametrize(
    "data",
    [
        form("/containers/create", b"{}"),
        form("/containers/create", b"Image=busybox"),
        post("/containers/create", b"{}", "Content-Type: text/plain", JSON),
        post("/containers/c/kill?x=1;signal=HUP"),
        post("/containers/c/kill?y=/&x=1;signal=HUP"),
        form("/containers/c/kill", b"x=1;signal=HUP"),
        form("/containers/c/kill", b"x=" + b"y" * FORM_BYTES_MAX),
        form("/images/create", b"fromSrc=-"),
        form("/containers/c/kill", b"signal=HUP")[:-1],
        post("/containers/create", b"{} ")[:-1],
        post("/containers/create", b"{}", chunked=True)[:-2],
        post("/containers/create", b"{}", "Connection: close", chunked=True).replace(b"}\r\n", b"}\n") + VERSION,
        post("/containers/create", b"{}", "Content-Length: 2", chunked=True) + VERSION,
        post("/containers/create", b"{}", "Content-Length: 40") + VERSION,
        post("/containers/create", b"{}", "Transfer-Encoding: identity") + VERSION,
        post("/containers/create", b"{}", "X: y\rContent-Length: 40") + VERSION,
    ],
    ids=lambda data: repr(data[5:30] + data[-30:]),
)
async def test_an_ambiguous_or_incomplete_request_changes_nothing(server, data):
    assert statuses(await server.exchange(data)) == [400]
    assert not server.handled


@pytest.mark.parametrize("value", ["a;+b%3Bc=d", '{"dsn":"host=a;user=b"}', "/data/a;b=c", "ENV+a=1;b=2"])
async def test_a_semicolon_stays_a_part_of_a_value(server, value):
    await server.exchange(post(f"/containers/c/kill?x=1&signal={value}"))
    assert server.handled == [unquote_plus(value)]


async def test_long_json_with_the_type_of_a_form_is_refused_for_its_type(server):
    response = await server.exchange(form("/containers/create", b'{"Image": "%b"}' % (b"x" * FORM_BYTES_MAX)))
    assert statuses(response) == [400]
    assert JSON.encode() in response.partition(b"\r\n\r\n")[2]


@pytest.mark.parametrize("target", ["/images/load", "/images/create?fromSrc=-", "/build"])
async def test_an_archive_is_not_read_as_a_form(server, target):
    server.may_end.set()
    await server.exchange(form(target, b"quiet=1"))
    assert server.handled == [(b"quiet=1", "")]


@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("upgrade", [(), ("Connection: Upgrade", "Upgrade: websocket")])
async def test_a_request_in_an_unread_body_is_no_request(server, upgrade, chunked):
    data = post("/containers/c/kill?signal=HUP", VERSION, "Content-Type: text/plain", *upgrade, chunked=chunked)
    assert statuses(await server.exchange(data + data)) == [204, 204]
    assert server.handled == ["HUP", "HUP"]


async def test_a_request_in_the_body_of_a_connect_is_no_request(server):
    connect = post("x:80", post("/containers/c/kill?signal=HUP")).replace(b"POST", b"CONNECT", 1)
    assert statuses(await server.exchange(connect + VERSION)) == [404]
    assert not server.handled


async def test_pipelined_requests_are_answered_wherever_they_are_cut(server):
    data = VERSION + post("/containers/create", b"{}", chunked=True) + VERSION
    for cut in range(1, len(data)):
        reader, writer = await server.send(VERSION)
        await reader.readuntil(b"{}\n")
        for piece in (data[:cut], data[cut:]):  # directly, so that the kernel does not join them
            server.connections[-1].data_received(piece)
        assert statuses(await reader.readuntil(b"{}\n") + await reader.readuntil(b"{}\n")) == [200, 204, 200]
        writer.close()


async def test_a_client_that_is_far_ahead_waits_and_loses_no_request(server):
    padded = VERSION.replace(b"Host: x", b"Host: x\r\nPadding: " + b"x" * 50_000)
    reader, writer = await server.send(post("/containers/c/stop") + padded * 40)
    await server.began.wait()
    connection = server.connections[-1]
    while connection.transport.is_reading():
        await asyncio.sleep(0)
    assert len(connection._held) < 4 * HELD_BYTES_MAX
    server.may_end.set()
    writer.write_eof()
    assert statuses(await reader.read()) == [204] + [200] * 40


async def test_a_head_has_a_limit(server):
    reader, _ = await server.send(b"GET /" + b"x" * (framing.HEAD_BYTES_MAX - 4))
    assert statuses(await reader.read()) == [431]


@pytest.mark.parametrize("body", [b"", b"{}"])
@pytest.mark.parametrize("chunked", [False, True])
@pytest.mark.parametrize("upgrade", [(), ("Connection: Upgrade", "Upgrade: tcp")])
async def test_a_hijack_gets_exactly_the_bytes_behind_its_request(server, body, chunked, upgrade):
    attach = post("/containers/c/attach", body, *upgrade, chunked=chunked)
    responses = await server.exchange(VERSION + attach + VERSION)
    assert statuses(responses.removesuffix(VERSION)) == [200, 101 if upgrade else 200]
    assert responses.endswith(b"\r\n\r\n" + VERSION)
    assert server.handled == ["version"]


async def test_a_hijack_gets_the_input_that_was_sent_in_place_of_a_body(server, monkeypatch):
    monkeypatch.setattr("api.server.http.BODY_END_S", 0.05)
    server.app.authz = None  # a plugin is asked only when it can see the whole body
    head = b"POST /containers/c/attach HTTP/1.1\r\nHost: d\r\nContent-Length: 1000000\r\n\r\n"
    reader, writer = await server.send(head + b"one\n")
    assert statuses(await reader.readuntil(b"\r\n\r\n")) == [200]
    writer.write(b"two\n")
    writer.write_eof()
    assert await reader.read() == b"one\ntwo\n"


async def test_an_unknown_protocol_of_a_session_is_named(server):
    response = await server.exchange(post("/session", b"", "Connection: Upgrade", "Upgrade: other"))
    assert statuses(response) == [400]
    assert b"protocol other not supported" in response


async def test_a_half_close_below_tls_is_no_error(server):
    """The client sends no close_notify, as when it has gone."""
    root, context = create_client_root(time.time_ns()), tls.new_context()
    own = issue_for_server(root, ["127.0.0.1"], time.time_ns())
    pem.show_content(context, own.certificate_pem + own.key_pem)
    factory = tls.ServerTls(tls.Settings(context)).wrap_protocol(server.app.protocol_factory())
    listener = await asyncio.get_running_loop().create_server(factory, "127.0.0.1")
    server.app.add_listener(listener)
    trusting = ssl.create_default_context(cadata=root.certificate_pem.decode())
    reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname(), ssl=trusting)
    server.writers.append(writer)
    writer.write(b"POST /containers/c/stop HTTP/1.0\r\n\r\n")
    await server.began.wait()
    writer.get_extra_info("socket").shutdown(socket.SHUT_WR)
    (connection,) = server.app._server.connections
    while not connection.has_eof:
        await asyncio.sleep(0)
    server.may_end.set()
    assert statuses(await reader.read()) == [204]


async def test_a_stream_over_http_1_0_ends_with_its_connection(server):
    server.may_end.set()
    reader, _ = await server.send(b"GET /events HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
    assert statuses(await reader.read()) == [200]


@pytest.mark.parametrize(
    "data", [post("/containers/c/wait"), *(VERSION.replace(b"version", page) for page in (b"events", b"info"))]
)
async def test_a_client_that_has_gone_ends_its_wait_or_stream(server, data, monkeypatch):
    monkeypatch.setattr(server_app, "READ_SILENCE_S", 0.01)
    reader, writer = await server.send(data)
    await server.began.wait()
    if b"events" in data:
        await reader.readuntil(b"\r\n\r\n")  # unread bytes would reset the connection
    writer.close()
    await server.ended.wait()
    assert not server.may_end.is_set()


async def test_a_half_closed_client_learns_that_its_wait_is_cancelled(server):
    assert statuses(await server.exchange(post("/containers/c/wait"))) == [499]
    await server.ended.wait()


async def test_an_upload_is_finished_after_its_client_has_gone(server):
    reader, writer = await server.send(post("/images/load", b"archive"))
    assert statuses(await reader.readline()) == [200]
    writer.transport.abort()
    while server.connections[-1].transport is not None and not server.connections[-1].has_eof:
        await asyncio.sleep(0)
    server.may_end.set()
    await server.ended.wait()
    assert server.handled == [(b"archive", "")]


async def test_an_incomplete_upload_fails(server):
    server.may_end.set()
    assert b"unexpected EOF" in await server.exchange(post("/images/load", b"archive")[:-1])
    assert not server.handled


@given(st.lists(st.binary(min_size=1, max_size=20), max_size=5), st.integers(1, 30))
def test_chunks_survive_any_split(chunks, step):
    data = b"".join(b"%X ;x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks) + b"0\r\nA: b\r\n\r\nnext"
    body, content, behind = framing.ChunkedBody(), b"", b""
    for start in range(0, len(data), step):
        own, rest = body.take(data[start : start + step]) if not body.is_complete else (b"", data[start : start + step])
        size, _, after = own.partition(b"\r\n")
        content, behind = content + after[: int(size or b"0", 16)], behind + rest
    assert (content, behind) == (b"".join(chunks), b"next")


@pytest.mark.parametrize(
    "data", [b"1\na\r\n", b"1\r\nab\r\n", b"-1\r\n", b"0x1\r\n", b"1;" + b"x" * 5000, b"0\r\n" + b"A: b\r\n" * 1000]
)
def test_malformed_and_endless_chunk_lines_are_refused(data):
    with pytest.raises(InvalidArgument, match="invalid chunked request body"):
        framing.ChunkedBody().take(data)
