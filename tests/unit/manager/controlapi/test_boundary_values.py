"""A value that validation accepts never raises later, and never keeps other objects from converging.

Requests go through the real routes to a real swarm. A seeded sample runs by default, and the rest in the rotation.
"""

import asyncio
import logging
import math
import random
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from pathlib import Path
from typing import Any

import msgspec
import pytest
import pytest_asyncio

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound, NotSupported
from api.server.app import App
from api.server.convert.overlay import network_spec
from api.server.routers import node, overview, secret, service, swarm, task
from api.types.network import NetworkCreate
from api.types.secret import DependencySpec
from api.types.swarm import NodeSpec, ServiceSpec, SwarmSpec
from api.wire import versions
from daemon.metrics.volumes import volume_metrics
from tests.unit.manager import boundaries
from tests.unit.manager.boundaries import Case
from tests.unit.manager.client import Client, NoLocalImages, NoLocalNetworks
from tests.unit.manager.swarm import Swarm, service_spec
from worker.exec.step import Phase

pytestmark = pytest.mark.virtual_time

SEED = 1
SERVICE: dict[str, Any] = {
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "busybox",
            "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}],
            "Healthcheck": {"Test": ["CMD", "true"]},
        },
        "Resources": {"Limits": {"MemoryBytes": 2**26}},
        "RestartPolicy": {"Condition": "on-failure", "Delay": 10**6, "MaxAttempts": 2},
    },
    "EndpointSpec": {"Ports": [{"TargetPort": 80}]},
}
SERVICE_CASES = [*boundaries.fields(ServiceSpec), *boundaries.labels()]
SWARM_CASES = boundaries.fields(SwarmSpec)
NODE_CASES = boundaries.fields(NodeSpec)
NETWORK_CASES = [*boundaries.fields(NetworkCreate), *boundaries.networks()]
SECRET_CASES = boundaries.fields(DependencySpec)
KNOWN = {
    "TaskTemplate.ForceUpdate": 2**64,
    "Raft.KeepOldSnapshots": 2**64 - 1,
}
"""Values that have done harm; they are in every sample."""


def batches(cases: list[Case], sample: int, size: int) -> list[Any]:
    shuffled = random.Random(SEED).sample(cases, len(cases))
    known = [case for case in cases if (".".join(map(str, case.path)), case.value) in list(KNOWN.items())]
    # Of equal size, because a last batch with a few cases may have none that is accepted.
    count = math.ceil((len(shuffled) - sample) / size)
    rest = [shuffled[sample + number :: count] for number in range(count)]
    return [
        pytest.param(known + shuffled[:sample], id="sample"),
        *(pytest.param(case, id=str(number)) for number, case in enumerate(rest)),
    ]


class World:
    def __init__(self, swarm: Swarm, client: Client, caplog: pytest.LogCaptureFixture) -> None:
        self.swarm, self._client, self._caplog = swarm, client, caplog
        self._checks = 0

    async def get(self, path: str) -> Any:
        status, _, body = await self._client("GET", path)
        assert status == 200, (path, body)
        return body

    async def post(self, path: str, body: Any, case: Case) -> bool:
        """Whether the request was accepted. A refusal must blame the request."""
        status, _, response = await self._client("POST", path, body)
        assert status != 500 or "out of sequence" in response["message"], f"{case}: {response}"
        return status < 300

    async def update(self, path: str, change: Callable[[Any], Any], case: Case) -> bool:
        found = await self.get(path)
        return await self.post(f"{path}/update?version={found['Version']['Index']}", change(found["Spec"]), case)

    async def check(self, what: object) -> None:
        """A new service converges, everything can be read, and nothing has raised."""
        self._checks += 1
        name, manager = f"sound{self._checks}", self.swarm.first.manager
        assert manager is not None
        await manager.control.create_service(service_spec(name))
        try:
            await self.swarm.until_running(name, 1)
        finally:
            raised = [record for record in self._caplog.get_records("call") if record.exc_info]
            assert not raised, f"{what}: {logging.Formatter().format(raised[0])}"
        await manager.control.remove_service(name)
        for path in ("/services?status=true", "/tasks", "/nodes", "/swarm"):
            await self.get(path)
        for path in ("/swarm/troubles", "/swarm/status"):
            assert "cannot process" not in (text := str(await self.get(path))), f"{what}: {text}"
        list(volume_metrics(manager.store.view()))
        async with aclosing(manager._running_parts().overview_watch.read()) as messages:
            while b'"Whole":true' not in await anext(messages):
                pass


@pytest_asyncio.fixture
async def world(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> AsyncIterator[World]:
    async with Swarm(tmp_path, heartbeat_ns=5 * 10**9) as found:
        await found.add_worker("w1")
        routes = [route for area in (swarm, node, task, secret, overview) for route in area.routes(found.first)]
        app, path = (
            App([*routes, *service.routes(found.first, NoLocalNetworks(), NoLocalImages())], server_name="test"),
            tmp_path / "s",
        )
        app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(path)))
        try:
            yield World(found, Client(path, f"v{versions.format_version(versions.NEWEST)}"), caplog)
        finally:
            await app.close()


@pytest.mark.parametrize("cases", batches(SERVICE_CASES, 120, 120))
async def test_boundary_values_in_services(world: World, cases: list[Case]) -> None:
    assert await world.post("/secrets/create", {"Name": "key", "Data": "eA=="}, cases[0])
    accepted: dict[str, Case] = {}
    for number, case in enumerate(cases):
        if await world.post("/services/create", case.applied(SERVICE | {"Name": f"bad{number}"}), case):
            accepted[f"bad{number}"] = case
    assert accepted
    what = {name: str(case) for name, case in accepted.items()}
    await world.check(what)
    for host in world.swarm.hosts.values():
        for task_id, box in list(host.engine.boxes.items()):
            if box.phase is Phase.RUNNING:
                host.engine.exit(task_id, 1)
    await world.check(what)
    changed = Case(("TaskTemplate", "ContainerSpec", "Args"), ["changed"])
    for current_service in await world.get("/services"):
        await world.update(f"/services/{current_service['ID']}", changed.applied, changed)
    await world.check(what)
    drain = Case(("Availability",), "drain")
    assert await world.update(f"/nodes/{world.swarm.hosts['w1'].identity.node_id}", drain.applied, drain)
    await world.check(what)


@pytest.mark.parametrize("cases", batches(SWARM_CASES, 12, 30))
async def test_boundary_values_in_swarm_settings(world: World, cases: list[Case]) -> None:
    original = (await world.get("/swarm"))["Spec"]
    original["Raft"]["SnapshotInterval"] = 5
    for case in cases:
        if await world.update("/swarm", lambda _: case.applied(original), case):  # noqa: B023
            if case.path[:2] == ("CAConfig", "NodeCertExpiry"):
                await world.swarm.add_worker(f"w{len(world.swarm.hosts) + 1}")
            await world.check(str(case))


@pytest.mark.parametrize("cases", batches(NODE_CASES, 4, 60))
async def test_boundary_values_in_nodes(world: World, cases: list[Case]) -> None:
    for case in cases:
        if await world.update(f"/nodes/{world.swarm.hosts['w1'].identity.node_id}", case.applied, case):
            await world.check(str(case))


@pytest.mark.parametrize("cases", batches(NETWORK_CASES, 30, 100))
async def test_boundary_values_in_networks(world: World, cases: list[Case]) -> None:
    """From behind the route, which needs a host's engine."""
    for number, case in enumerate(cases):
        base = {
            "Name": f"net{number}",
            "Driver": "overlay",
            "IPAM": {"Config": [{"Subnet": f"10.{100 + number}.0.0/24"}]},
        }
        try:
            body = msgspec.convert(case.applied(base), NetworkCreate)
            network_id = await world.swarm.first.control().create_network(network_spec(body))
        except InvalidArgument, Forbidden, Conflict, NotFound, NotSupported:
            continue
        user = Case(("TaskTemplate", "Networks", 0, "Target"), network_id)
        await world.post("/services/create", user.applied(SERVICE | {"Name": f"user{number}"}), case)
    await world.check(list(map(str, cases)))


@pytest.mark.parametrize("cases", batches(SECRET_CASES, 10, 100))
async def test_boundary_values_in_secrets(world: World, cases: list[Case]) -> None:
    for number, case in enumerate(cases):
        base = {"Name": f"secret{number}", "Data": "eA==", "Labels": {"shoal.follow": "true"}}
        await world.post("/secrets/create", case.applied(base), case)
    await world.get("/secrets")
    await world.check(list(map(str, cases)))
