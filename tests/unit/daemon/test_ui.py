"""The page's server: who gets in, what is passed on, and what is not."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web

from api.errors import Forbidden, NotInSwarm
from api.server.app import App
from api.server.http import Route
from base.ipc.channel import Channel
from cli.host.open import link
from daemon.servernames import choose_link_host, names_in_certificate
from daemon.ui import wire
from daemon.ui.allowed import is_allowed
from daemon.ui.backend import UiBackend
from daemon.ui.server import HEADER, UiServer, read_files
from daemon.ui.sessions import IDLE_S, KEY_S, Grant, Sessions
from tests.support.waiting import DEADLINE_S
from tests.unit.authority import Authority


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


def test_a_login_key_opens_one_session() -> None:
    clock = Clock()
    sessions = Sessions(clock)
    secret = sessions.open(sessions.new_key("ann"), "here:1")
    session = sessions.find(secret, "here:1")
    assert session is not None
    assert session.user == "ann"
    assert sessions.find(secret, "elsewhere:1") is None
    clock.now += IDLE_S
    assert sessions.find(secret, "here:1") is None


@pytest.mark.parametrize("case", ["used", "old", "wrong"])
def test_invalid_login_keys_open_no_session(case: str) -> None:
    clock = Clock()
    sessions = Sessions(clock)
    key = sessions.new_key("ann")
    if case == "used":
        sessions.open(key, "")
    elif case == "old":
        clock.now += KEY_S
    with pytest.raises(Forbidden, match="has expired or was already used"):
        sessions.open("x" if case == "wrong" else key, "")


@pytest.mark.parametrize(
    ("method", "path", "allowed"),
    [
        ("GET", "services", True),
        ("GET", "services/shop_web.x-1/logs", True),
        ("GET", "containers/abc/archive", False),
        ("GET", "swarm", False),  # has join tokens
        ("GET", "swarm/unlockkey", False),
        ("GET", "containers/../swarm", False),
        ("POST", "services/abc/update", True),
        ("POST", "services/create", True),
        ("POST", "swarm/stacks/shop/data-plan", True),
        ("POST", "plugins/create", False),
        ("POST", "swarm/leave", False),
        ("POST", "volumes/prune", True),
        ("DELETE", "services/abc", True),
        ("DELETE", "nodes/abc", False),
        ("DELETE", "images/sha256:" + "0" * 64, True),
        ("DELETE", "containers/../nodes/abc", False),
    ],
)
def test_the_api_requests_that_the_web_ui_may_send(method: str, path: str, allowed: bool) -> None:
    assert is_allowed(method, path) is allowed


class Daemon:
    """Stands for the API behind the page."""

    def __init__(self) -> None:
        self.changes: list[tuple[str, str, Any]] = []
        self.overview: list[bytes] | None = None

    def routes(self) -> list[Route]:
        async def info(request: web.Request) -> web.StreamResponse:
            return web.json_response({"Name": "m1", "Query": request.query_string})

        async def change(request: web.Request) -> web.StreamResponse:
            self.changes.append((request.path, request.query_string, await request.json()))
            return web.json_response({})

        async def pieces(request: web.Request) -> web.StreamResponse:
            if self.overview is None:
                raise NotInSwarm("no manager here")
            return await _stream(request, self.overview)

        async def events(request: web.Request) -> web.StreamResponse:
            return await _stream(request, [b'{"Type":"x"}\n{"Ty', b'pe":"y"}\n'])

        async def alerts(request: web.Request) -> web.StreamResponse:
            return web.json_response({"Silences": [{"Target": "all", "Comment": "private"}]})

        async def history(request: web.Request) -> web.StreamResponse:
            return web.json_response({})

        return [
            Route("GET", "/info", info),
            Route("GET", "/swarm/stacks/{name}/revisions", history),
            Route("GET", "/swarm/alerts", alerts),
            Route("POST", "/services/{id}/update", change),
            Route("POST", "/swarm/stacks/{name}/data-plan", change),
            Route("GET", "/swarm/picture", pieces),
            Route("GET", "/events", events),
        ]


async def _stream(request: web.Request, pieces: list[bytes]) -> web.StreamResponse:
    response = web.StreamResponse()
    await response.prepare(request)
    for piece in pieces:
        await response.write(piece)
        await asyncio.sleep(0.02)  # so that they travel by themselves
    await asyncio.Event().wait()
    return response


async def serve(daemon: Daemon, directory: Path) -> App:
    api = App(daemon.routes(), server_name="test")
    path = str(directory / "api.sock")
    api.add_listener(await asyncio.get_running_loop().create_unix_server(api.protocol_factory(), path))
    return api


class World:
    def __init__(self, daemon: Daemon, api: App, backend: UiBackend, url: str, client: aiohttp.ClientSession) -> None:
        self.daemon, self.api, self.backend, self.url, self.client = daemon, api, backend, url, client

    async def ask(self, method: str, path: str, **more: Any) -> tuple[int, Any]:
        headers = {HEADER: "1"} | more.pop("headers", {})
        async with self.client.request(method, self.url + path, headers=headers, **more) as answer:
            text = await answer.text()
            return answer.status, json.loads(text) if text else None

    async def enter(self, user: str = "ann") -> None:
        status, _ = await self.ask("POST", "/session", json={"Key": self.backend.sessions.new_key(user)})
        assert status == 204


@pytest_asyncio.fixture(params=[False])
async def world(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[World]:
    daemon, loop = Daemon(), asyncio.get_running_loop()
    api = await serve(daemon, tmp_path)
    backend = UiBackend(str(tmp_path / "api.sock"), read_only=request.param)
    page = UiServer(backend.dial, read_files(), names=("localhost",))
    server = await loop.create_server(page.app.protocol_factory(), "127.0.0.1", 0)
    page.app.add_listener(server)
    jar = aiohttp.CookieJar(unsafe=True)  # the address is a number
    async with aiohttp.ClientSession(cookie_jar=jar) as client:
        found = World(daemon, api, backend, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", client)
        yield found
    await page.close()
    await backend.close()
    await found.api.close()


async def test_the_counts_of_the_scale_button_reach_the_plan_of_the_data(world: World) -> None:
    await world.enter()
    counts = {"Counts": {"shop_db": 2}}
    assert (await world.ask("POST", "/api/swarm/stacks/shop/data-plan", json=counts))[0] == 200
    ((path, _, body),) = world.daemon.changes
    assert path.endswith("/swarm/stacks/shop/data-plan")
    assert body == counts


async def test_a_session_and_its_streams_end_with_the_access_of_the_client_that_opened_it(world: World) -> None:
    refusals = [""]
    key = world.backend.sessions.new_key("ann", Grant(refusal=lambda: refusals[-1]))
    assert (await world.ask("POST", "/session", json={"Key": key}))[0] == 204
    async with world.client.get(f"{world.url}/feed", headers={HEADER: "1"}) as feed, asyncio.timeout(DEADLINE_S):
        assert await feed.content.readline()
        refusals.append("revoked")
        with pytest.raises(aiohttp.ClientPayloadError):
            await feed.read()
    assert await world.ask("GET", "/api/info") == (401, {"message": "This session has no access: revoked."})


async def test_requests_without_a_session_are_refused(world: World) -> None:
    assert (await world.ask("GET", "/api/info"))[0] == 401
    assert (await world.ask("GET", "/feed"))[0] == 401
    assert (await world.ask("GET", "/terminal/containers/x", headers={"Origin": world.url}))[0] == 401
    status, told = await world.ask("POST", "/session", json={"Key": "guess"})
    assert status == 403
    assert "has expired or was already used" in told["message"]


async def test_a_session_reads_and_changes(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    await world.enter()
    assert (await world.ask("GET", "/api/info?a=%26b"))[1] == {"Name": "m1", "Query": "a=%26b"}
    assert (await world.ask("POST", "/api/services/web/update?version=3", json={"Name": "web"}))[0] == 200
    assert [(place.rpartition("/services")[2], *rest) for place, *rest in world.daemon.changes] == [
        ("/web/update", "version=3", {"Name": "web"})
    ]
    assert "page change user=ann" in caplog.text
    assert (await world.ask("POST", "/api/plugins/create", json={}))[0] == 403


async def test_a_users_name_is_one_field_of_the_log(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    await world.enter("ann session=aaaaaa")
    assert "page opened user='ann session=aaaaaa' session=" in caplog.text


@pytest.mark.parametrize(
    "headers",
    [
        {HEADER: ""},
        {"Sec-Fetch-Site": "same-site"},  # another port of this machine
        {"Sec-Fetch-Site": "cross-site"},
        {"Origin": "http://evil.example"},
        {"Host": "evil.example", "Sec-Fetch-Mode": "cors"},
    ],
)
async def test_cross_origin_requests_are_refused(world: World, headers: dict[str, str]) -> None:
    await world.enter()
    for method, path in (("GET", "/api/info"), ("GET", "/feed"), ("POST", "/api/services/web/update")):
        assert (await world.ask(method, path, headers=headers))[0] == 403
    assert (await world.ask("GET", "/terminal/containers/x", headers={"Origin": "http://127.0.0.1:1"}))[0] == 403
    assert not world.daemon.changes


@pytest.mark.parametrize(
    ("what", "status"),
    [
        (wire.Call("GET", "info", "", b""), 200),
        (wire.Call("GET", "info", "a=b HTTP/1.1\r\nX-Other: 1", b""), 403),
        (wire.Call("GET", "swarm", "", b""), 403),
        (wire.Call("PUT", "containers/web/archive", "", b""), 403),
        (wire.Terminal("containers/web/../other", ""), 404),
        (wire.ReadStack("--help"), 404),
        (wire.ChangeStack("--help", "remove", ""), 404),
        (wire.RollBack("--help", 0, None), 404),
        (wire.ReadRevision("../../swarm", "1"), 404),
    ],
)
async def test_the_ui_backend_checks_every_request_of_the_web_server(
    world: World, what: wire.What, status: int
) -> None:
    """A server that somebody controls can send anything."""
    secret = world.backend.sessions.open(world.backend.sessions.new_key("ann"), "here:1")
    for given, expected in ((secret, status), ("guess", 401)):
        line = await Channel.over(await world.backend.dial())
        await line.send(wire.ApiRequest(what, given, "here:1", "127.0.0.1"))
        assert (await line.receive(wire.Head)).status == expected
        line.close()


@pytest.mark.parametrize("world", [True], indirect=True)
async def test_read_only_mode_refuses_changes_and_terminals(world: World) -> None:
    await world.enter()
    assert (await world.ask("GET", "/session"))[1] == {"ReadOnly": True, "Reader": False}
    assert (await world.ask("GET", "/api/info"))[0] == 200
    assert (await world.ask("POST", "/api/services/web/update", json={}))[0] == 403
    assert (await world.ask("POST", "/api/swarm/alerts/silences", json={}))[0] == 403
    assert (await world.ask("POST", "/stacks/shop/rollback", json={"Confirmed": "1"}))[0] == 403
    assert (await world.ask("GET", "/api/audit"))[0] == 403
    assert (await world.ask("GET", "/terminal/containers/x", headers={"Origin": world.url}))[0] == 403
    assert not world.daemon.changes


@pytest.mark.parametrize(("world", "comment"), [(True, ""), (False, "private")], indirect=["world"])
async def test_read_only_shows_no_comments_of_silences(world: World, comment: str) -> None:
    await world.enter()
    assert await world.ask("GET", "/api/swarm/alerts") == (200, {"Silences": [{"Target": "all", "Comment": comment}]})


@pytest.mark.parametrize("body", [{"Revision": "last"}, {"Revision": 2**70}, {"Confirmed": 1}, {"Confirmed": "\0"}])
async def test_a_rollback_without_valid_revision_numbers_is_refused(world: World, body: dict[str, object]) -> None:
    await world.enter()
    assert (await world.ask("POST", "/stacks/shop/rollback", json=body))[0] == 400


async def test_the_cookie_is_the_browsers_alone(world: World) -> None:
    key = world.backend.sessions.new_key("ann")
    async with world.client.post(f"{world.url}/session", json={"Key": key}, headers={HEADER: "1"}) as answer:
        cookie = answer.headers["Set-Cookie"]
    assert "HttpOnly" in cookie
    assert "SameSite=Strict" in cookie


async def test_files_run_only_their_own_scripts(world: World) -> None:
    for path, kind in (("/", "text/html"), ("/page/main.js", "text/javascript"), ("/page/style.css", "text/css")):
        async with world.client.get(world.url + path) as answer:
            assert (answer.status, answer.content_type) == (200, kind)
            assert re.search("script-src 'self' 'sha256-[^ ]+';", answer.headers["Content-Security-Policy"])
    assert (await world.ask("GET", "/page/..%2Fserver.py"))[0] == 404


async def _lines(world: World, wanted: int) -> list[Any]:
    async with world.client.get(f"{world.url}/feed", headers={HEADER: "1"}) as answer:
        return [json.loads(await answer.content.readline()) for _ in range(wanted)]


async def test_the_feed_joins_overview_and_events(world: World) -> None:
    await world.enter()
    world.daemon.overview = [b'{"Begins":true}\n{"Wh', b'ole":tr', b"ue}\n"]
    told = await _lines(world, 4)
    assert [event for event in told if "Event" not in event] == [{"Begins": True}, {"Whole": True}]
    assert [event["Event"]["Type"] for event in told if "Event" in event] == ["x", "y"]


async def test_the_feed_says_why_there_is_no_overview(world: World) -> None:
    await world.enter()
    assert {"Alone": "no manager here"} in await _lines(world, 3)


def test_the_key_stays_out_of_requests() -> None:
    assert link("http://127.0.0.1:1/", "k") == "http://127.0.0.1:1/#key=k"


async def test_the_feed_outlives_the_daemon(world: World, tmp_path: Path) -> None:
    await world.enter()
    world.daemon.overview = [b'{"Begins":true}\n']
    async with world.client.get(f"{world.url}/feed", headers={HEADER: "1"}) as answer:

        async def wait_for_message(wanted: str) -> None:
            async with asyncio.timeout(DEADLINE_S):
                while wanted not in json.loads(await answer.content.readline()):
                    pass

        await wait_for_message("Begins")
        await world.api.close()
        (tmp_path / "api.sock").unlink(missing_ok=True)
        await wait_for_message("Lost")
        world.api = await serve(world.daemon, tmp_path)
        await wait_for_message("Begins")


@pytest.mark.parametrize(
    ("listening", "names", "found"),
    [
        ("127.0.0.1", [], "127.0.0.1"),
        ("0.0.0.0", [], "10.0.0.5"),
        ("0.0.0.0", ["localhost", "shoal.example"], "shoal.example"),
        ("0.0.0.0", ["shoal.example", "10.0.0.5"], "10.0.0.5"),
        ("0.0.0.0", ["*.example"], "10.0.0.5"),
        ("0.0.0.0", ["localhost"], "localhost"),
        ("10.0.0.7", ["localhost", "shoal.example"], "shoal.example"),
        ("10.0.0.7", ["localhost"], "10.0.0.7"),  # it does not listen there
        ("127.0.0.1", ["shoal.example", "localhost"], "localhost"),
        ("127.0.0.1", ["shoal.example"], "127.0.0.1"),
    ],
)
def test_the_login_link_prefers_a_reachable_host_that_the_certificate_covers(
    listening: str, names: list[str], found: str
) -> None:
    assert choose_link_host(listening, "10.0.0.5", names) == found


def test_names_and_addresses_of_a_certificate(tmp_path: Path) -> None:
    Authority.make().issue("shoal.example", tmp_path / "cert.pem", tmp_path / "key.pem")
    assert names_in_certificate((tmp_path / "cert.pem").read_bytes()) == ["shoal.example"]
