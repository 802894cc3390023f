"""Containers of other nodes, through any manager."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from yarl import URL

from api.errors import NotFound
from api.server.app import App
from api.server.authorization import AuthzRequest
from api.server.http import Route, hijack
from api.server.routers import task_container
from manager import tunnels
from tests.support.waiting import DEADLINE_S
from tests.unit.manager.swarm import Host, Swarm, service_spec
from worker.agent import tunnels as node_tunnels


class Node:
    """What the engine of the task's node is asked."""

    def __init__(self) -> None:
        self.left = asyncio.Event()

    def app(self) -> App:
        async def top(request: web.Request) -> web.StreamResponse:
            if request.query.get("bad"):
                raise NotFound("no such thing")
            return web.json_response({"Container": request.match_info["name"], "Query": request.query_string})

        async def stats(request: web.Request) -> web.StreamResponse:
            response = web.StreamResponse()
            await response.prepare(request)
            try:
                while True:
                    await response.write(b"x" * 100_000 + b"\n")
                    await asyncio.sleep(0.01)
            finally:
                self.left.set()

        async def create(request: web.Request) -> web.StreamResponse:
            return web.json_response({"Asked": await request.json()}, status=201)

        async def look(request: web.Request) -> web.StreamResponse:
            return web.json_response({"ID": request.match_info["id"], "Odd": request.headers.get("X-Odd")})

        async def start(request: web.Request) -> web.StreamResponse:
            await request.read()
            stream = await hijack(request)
            while data := await stream.read():
                await stream.write(data.upper())
            await stream.write(b"bye")
            await stream.close()
            return stream.response

        return App(
            [
                Route("GET", "/containers/{name}/top", top),
                Route("GET", "/containers/{name}/stats", stats),
                Route("POST", "/containers/{name}/exec", create),
                Route("POST", "/exec/{id}/start", start),
                Route("GET", "/exec/{id}/json", look),
            ],
            server_name="test",
        )


class Allows:
    async def ask(self, question: AuthzRequest) -> None:
        assert question.request_uri


class World:
    app: App

    def __init__(self, swarm: Swarm, node: Node, worker: Host, task_id: str, container_id: str, path: Path) -> None:
        self.swarm, self.node, self.worker = swarm, node, worker
        self.task_id, self.container_id, self.path = task_id, container_id, path
        self.client = aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(path)))

    async def get(self, what: str) -> tuple[int, Any]:
        async with self.client.get(f"http://x/containers/task/{self.task_id}/{what}") as answer:
            return answer.status, json.loads(await answer.read())


@pytest_asyncio.fixture(params=["leader", "follower"])
async def world(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[World]:
    async with Swarm(tmp_path) as swarm:
        asked = swarm.first if request.param == "leader" else await swarm.add_manager("m2", voter=False)
        worker = await swarm.add_worker("w1")
        node = Node()
        worker.engine.api = node.app()
        spec = service_spec(replicas=2)
        await swarm.first.control().create_service(spec)
        tasks = await swarm.until_running("web", 2)
        task = next(task for task in tasks if task.node_id == worker.identity.node_id)
        app = App(task_container.routes(asked), server_name="test")
        path = tmp_path / "api.sock"
        app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(path)))
        found = World(swarm, node, worker, task.id, task.status.container_id, path)
        found.app = app
        yield found
        await found.client.close()
        await app.close()
        await worker.engine.api.close()


async def test_requests_and_responses_pass_through_a_tunnel(world: World) -> None:
    assert await world.get("top?ps_args=-e%26f") == (
        200,
        {"Container": world.container_id, "Query": "ps_args=-e%26f"},
    )
    assert await world.get("top?bad=1") == (404, {"message": "no such thing"})


async def test_tunnels_share_a_connection_that_lasts_until_the_last_one_ends(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_tunnels, "SHARE_S", 0)
    async with world.client.get(f"http://x/containers/task/{world.task_id}/stats") as stream:
        await stream.content.readexactly(500_000)
        channels, forward = [], node_tunnels.forward
        monkeypatch.setattr(node_tunnels, "forward", lambda *args: channels.append(args[1]) or forward(*args))
        monkeypatch.setattr(node_tunnels, "SHARE_S", DEADLINE_S)
        assert [(await world.get("top"))[0] for _ in range(3)] == [200] * 3
        assert channels == [channels[0]] * 3
        await stream.content.readexactly(1_000_000)


async def test_an_exec_id_cannot_alter_the_request(world: World) -> None:
    """It travels in a request that the manager writes: a line of its own must not come of it."""
    url = f"http://x/exec/task/{world.task_id}/a%20HTTP%0D%0AX-Odd:%20yes%0D%0A/json"
    async with world.client.get(URL(url, encoded=True)) as answer:
        assert await answer.json() == {"ID": "a HTTP\r\nX-Odd: yes\r\n", "Odd": None}


async def test_a_client_who_leaves_ends_the_stream(world: World) -> None:
    async with world.client.get(f"http://x/containers/task/{world.task_id}/stats") as answer:
        for _ in range(20):
            assert len(await answer.content.readexactly(100_001)) == 100_001
    async with asyncio.timeout(DEADLINE_S):
        await world.node.left.wait()


async def test_exec_input_passes_through_a_tunnel(world: World) -> None:
    reader, writer = await asyncio.open_unix_connection(str(world.path))
    body = b'{"Tty": true}'
    head = f"POST /exec/task/{world.task_id}/abc/start HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
    writer.write(head.encode() + body)
    async with asyncio.timeout(DEADLINE_S):
        assert b" 200 " in await reader.readuntil(b"\r\n\r\n")
        for word in (b"one", b"two"):
            writer.write(word)
            assert await reader.readexactly(3) == word.upper()
        writer.write_eof()
        assert await reader.read() == b"bye"
    writer.close()


async def test_the_request_body_is_still_forwarded_after_authorization(world: World) -> None:
    """Authorization plugins read it first."""
    world.app.authz = Allows()
    async with world.client.post(f"http://x/containers/task/{world.task_id}/exec", json={"Cmd": ["ls"]}) as answer:
        assert await answer.json() == {"Asked": {"Cmd": ["ls"]}}


async def test_old_paths_redirect_to_the_new_ones(world: World) -> None:
    """A proxy that filters paths has its say, for it sees the new one."""
    old, new = f"/v1.44/tasks/{world.task_id}", f"task/{world.task_id}"
    async with world.client.get(f"http://x{old}/container/top?ps_args=-e%26f") as answer:
        assert await answer.json() == {"Container": world.container_id, "Query": "ps_args=-e%26f"}
    async with world.client.post(f"http://x{old}/container/exec", json={"Cmd": ["ls"]}) as answer:
        assert await answer.json() == {"Asked": {"Cmd": ["ls"]}}
    async with world.client.post(f"http://x{old}/exec/abc/start", allow_redirects=False) as answer:
        assert (answer.status, answer.headers["Location"]) == (307, f"/v1.44/exec/{new}/abc/start")


async def test_a_body_that_is_not_json_is_refused(world: World) -> None:
    """Authorization plugins are shown JSON only."""
    for path in (f"containers/task/{world.task_id}/exec", f"exec/task/{world.task_id}/abc/start"):
        async with world.client.post(
            f"http://x/{path}", data=b'{"Privileged": true}', headers={"Content-Type": "text/plain"}
        ) as answer:
            assert answer.status == 400
            assert "Content-Type" in await answer.text()


async def test_a_lost_node_ends_the_stream(world: World) -> None:
    async with world.client.get(f"http://x/containers/task/{world.task_id}/stats") as answer:
        await answer.content.readexactly(10)
        await world.worker.kill()
        with pytest.raises(aiohttp.ClientError):
            async with asyncio.timeout(DEADLINE_S):
                await answer.read()


async def test_a_node_that_does_not_connect_back_is_named(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tunnels, "CALLED_S", 0.2)
    monkeypatch.setattr("worker.agent.tunnels.TunnelClient.apply_orders", lambda *_: None)
    status, told = await world.get("top")
    assert status == 503
    assert "node w1 did not connect back" in told["message"]
