"""A deployment whose changes are committed, while their responses are lost as in an election."""

from __future__ import annotations

import asyncio
import io
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from api.client.client import Client
from api.client.target import Target
from api.errors import Unavailable
from api.server.app import App
from api.server.routers import overview, secret, service, task
from api.types.secret import DependencySpec
from api.types.swarm import ReplicatedJob, ServiceMode
from cli.progress import Progress
from cli.swarm.deploy.changes import Changes
from cli.swarm.deploy.model import STACK, File, Stack, StackService
from cli.swarm.deploy.rollout import Rollout
from cli.swarm.deploy.swarm import services_of
from tests.unit.manager.client import NoLocalImages
from tests.unit.manager.swarm import Swarm, service_spec


class Lossy(Client):
    def request(self, method: str, path: str, *arguments: Any, **query: object) -> bytes:
        if path == "/networks":
            return b"[]"
        content = super().request(method, path, *arguments, **query)
        if path.endswith(("/create", "/update")):
            raise Unavailable("leadership was lost")
        return content


def deploy(socket: Path, version: str) -> None:
    spec = replace(service_spec("s_job", args=[version]), labels={STACK: "s"})
    job = StackService(spec=replace(spec, mode=ServiceMode(replicated_job=ReplicatedJob())), after=[])
    stack = Stack(name="s", services=[job], files=[File("secret", DependencySpec(name=version, data=b"a"))])
    with Lossy(Target(f"unix://{socket}")) as client:
        changes = Changes(client, stack, services_of(client, "s"), [])
        changes.changed.add("s_job")
        changes.prepare()
        Rollout(client, changes, Progress(io.StringIO()), lambda: None, send_logins=False).run(None)


async def test_each_change_is_made_once(tmp_path: Path) -> None:
    async with Swarm(tmp_path) as swarm:
        host, socket = swarm.first, tmp_path / "api.sock"
        routes = [route for area in (overview, secret, task) for route in area.routes(host)]
        app = App([*routes, *service.routes(host, NoLocalImages())], server_name="Shoal/test")
        app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(socket)))
        try:
            for version in ("one", "two"):
                await asyncio.to_thread(deploy, socket, version)
        finally:
            await app.close()
        job = await host.control().get_service("s_job")
        assert job.job is not None
        assert (job.spec.task_template.container_spec.args, job.job.iteration) == (["two"], 1)
        assert len(await host.control().list_dependencies("secret", {})) == 2
