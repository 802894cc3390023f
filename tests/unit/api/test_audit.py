"""Which entries requests make, and whose name they bear."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from api.errors import Forbidden
from api.server.access import identity
from api.server.access.audit import Target
from api.server.access.control import AccessControl
from api.server.access.identity import Identity, Role, with_ui_user
from api.server.app import App
from api.server.authorization import AuthzRequest
from api.server.http import Route, empty_response, hijack, read_cached_body, reply
from api.types.audit import AuditEntry

PLANTED = "planted-5be1"


class Recorder:
    def __init__(self) -> None:
        self.entries = asyncio.Queue[AuditEntry]()
        self.broken = False

    def find(self, kind: str, ref: str) -> Target:
        if self.broken:
            raise RuntimeError("broken")
        return Target(ref)

    def record(self, entry: AuditEntry, node_id: str = "") -> None:
        if self.broken:
            raise RuntimeError("broken")
        self.entries.put_nowait(entry)


class Server(Recorder):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path = path
        self.began, self.may_end = asyncio.Event(), asyncio.Event()
        routes = [
            Route("POST", "/containers/create", self.create),
            Route("POST", "/containers/{name}/stop", self.stop),
            Route("POST", "/containers/{name}/attach", self.attach),
            Route("DELETE", "/networks/{name}", self.refuse),
        ]
        self.app = App(routes, server_name="test", access=AccessControl(self))
        self.client = aiohttp.ClientSession("http://x", connector=aiohttp.UnixConnector(str(path)))

    async def create(self, request: web.Request) -> web.StreamResponse:
        await read_cached_body(request)
        return reply(request, {"Id": "abc"}, status=201)

    async def stop(self, _request: web.Request) -> web.StreamResponse:
        self.began.set()
        await self.may_end.wait()
        return empty_response()

    async def attach(self, request: web.Request) -> web.StreamResponse:
        connection = await hijack(request)
        await self.may_end.wait()
        await connection.close()
        return connection.response

    async def refuse(self, _request: web.Request) -> web.StreamResponse:
        raise Forbidden(f"in use by {PLANTED}")

    async def ask(self, _question: AuthzRequest) -> None:
        raise Forbidden("by the plugin")

    async def send(self, target: str) -> asyncio.StreamWriter:
        _, writer = await asyncio.open_unix_connection(self.path)
        writer.write(f"POST {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        return writer


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    found = Server(tmp_path / "s")
    found.app.add_listener(
        await asyncio.get_running_loop().create_unix_server(found.app.protocol_factory(), found.path)
    )
    yield found
    found.may_end.set()
    await found.client.close()
    await found.app.close()


async def test_an_audit_summary_has_security_relevant_fields_and_no_secrets(server: Server) -> None:
    host = {"privileged": True, "Binds": ["/:/host"], "LogConfig": {"Config": {"token": PLANTED}}}
    body = {"Image": "db", "Cmd": ["psql", PLANTED], "Env": [f"A={PLANTED}"], "Data": PLANTED, "HostConfig": host}
    await server.client.post("/containers/create", params={"name": "web", "token": PLANTED}, json=body)
    entry = server.entries.get_nowait()
    assert (entry.action, entry.object, entry.object_id, entry.result) == ("container.create", "web", "abc", "ok")
    assert entry.summary == ["Image=db", "Cmd=psql <hidden>", "privileged=True", "Binds=/:/host"]


async def test_a_change_is_recorded_although_its_client_has_left(server: Server) -> None:
    writer = await server.send("/containers/web/stop")
    await server.began.wait()
    writer.close()
    await server.client.get("/unknown")  # the server has noticed the end by now
    server.may_end.set()
    entry = await server.entries.get()
    assert (entry.object, entry.result, entry.status) == ("web", "ok", 204)


async def test_a_terminal_is_recorded_once_at_its_start(server: Server) -> None:
    writer = await server.send("/containers/web/attach")
    assert (await server.entries.get()).action == "container.attach"
    server.may_end.set()
    writer.close()
    await server.app.close()
    assert server.entries.empty()


async def test_a_refusal_by_the_handler_is_a_failure_and_one_by_a_plugin_a_denial(server: Server) -> None:
    await server.client.delete("/networks/back")
    server.app.authz = server
    await server.client.delete("/networks/back")
    entries = [server.entries.get_nowait() for _ in range(server.entries.qsize())]
    assert [(entry.action, entry.object, entry.result) for entry in entries] == [
        ("network.remove", "back", "failed"),
        ("network.remove", "back", "denied"),
    ]
    assert PLANTED not in repr(entries)


async def test_a_broken_log_fails_no_request(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    server.broken = True
    server.may_end.set()
    assert (await server.client.post("/containers/web/stop")).status == 204
    assert "failed to record a request" in caplog.text


@pytest.mark.parametrize(
    ("who", "user"),
    [
        (Identity("root", "unix", uid=0), "ann b"),
        (Identity("bob", "unix", uid=1000), "bob"),
        (Identity("root", "unix", Role.READER, uid=0), "root"),
        (Identity("0123456789ab", "container", uid=0), "0123456789ab"),
        (Identity("ci", "tls"), "ci"),
    ],
)
def test_only_root_can_name_another_user(who: Identity, user: str) -> None:
    assert with_ui_user(who, "ann%20b").user == user


@pytest.mark.parametrize(
    ("cgroup", "login", "uid", "expected"),
    [
        (b"0::/user.slice", b"64123", 0, ("64123", "sudo")),
        (b"0::/user.slice", b"4294967295", 0, ("root", "unix")),
        (b"0::/user.slice", b"64123", 64124, ("64124", "unix")),
        (b"0::/system.slice/docker-" + b"ab" * 32 + b".scope/container", b"", 1000, ("ab" * 6, "container")),
    ],
)
def test_the_user_behind_a_local_process(
    cgroup: bytes, login: bytes, uid: int, expected: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(identity, "_own_origin", lambda: ("", 0))
    monkeypatch.setattr(identity, "_read_proc_file", lambda _, name: cgroup if name == "cgroup" else login)
    assert identity._local_user(1, uid) == expected
