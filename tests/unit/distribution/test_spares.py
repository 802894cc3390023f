"""A second node keeps the pulled images of deployed services."""

import pytest
from aiohttp import web
from msgspec.structs import replace

from api.errors import Forbidden, NotFound
from api.rpc.swarm_methods import IMAGES_LOCATE
from api.rules.wording.hints import hint_for_task
from api.types.imagetransfer import WantedImage
from api.types.labels import DEPLOYED_BY
from api.types.levels import LEVEL
from api.types.objects import Node, NodeState, Service, TaskState
from api.types.swarm import Placement
from manager.images.spares import keepers_of
from tests.ports import free_port
from tests.unit.distribution.cluster import Cluster, Member
from tests.unit.images.archives import TestImage, files
from tests.unit.manager import make
from tests.unit.registry.server import RegistryServer
from worker.distribution import replication
from worker.engine.gc.images import ImageCollector
from worker.engine.gc.policy import ImagePolicy
from worker.engine.images.platforms import HOST
from worker.exec.images import TaskImages

pytestmark = pytest.mark.root
IMAGE = TestImage([files({"app": b"1"})], {"architecture": HOST.architecture})
ROOMY, SHORT = ImagePolicy(max_age_ns=0, threshold_percent=101), ImagePolicy(threshold_percent=0)


def describe(cluster: Cluster, name: str, **fields: object) -> None:
    node = cluster.store.view().get(Node, name)
    cluster._put("nodes", replace(node, description=replace(node.description, **fields)))


def assign(cluster: Cluster, member: Member, state: TaskState) -> None:
    task = make.task(cluster.store.view().get(Service, "svc"), state=state, on=member.name)
    container_id = "c" if state is TaskState.RUNNING else ""
    cluster._put("tasks", replace(task, status=replace(task.status, container_id=container_id)))


async def start(
    cluster: Cluster, registry: RegistryServer, *names: str, is_deployed: bool = True, constraint: str = ""
) -> str:
    """Runs a service on the first node. Returns the reference of its image."""
    first, *_ = await cluster.add(*names)
    for name in names:
        describe(cluster, name, level=LEVEL)
    reference = f"{registry.host}/app:v1@{registry.add('app', 'v1', IMAGE)}"
    template = replace(make.template(reference), placement=Placement(constraints=[constraint] if constraint else []))
    service = make.service(task=template)
    labels = {DEPLOYED_BY: "shoal"} if is_deployed else {}
    cluster._put("services", replace(service, spec=replace(service.spec, labels=labels)))
    await first.source.pull_missing(reference, None)
    assign(cluster, first, TaskState.RUNNING)
    return reference


async def sync(cluster: Cluster) -> list[str]:
    """Returns the nodes that have the image afterwards."""
    for member in 2 * list(cluster.members.values()):
        await member.replication.sync()
    return [name for name, member in cluster.members.items() if IMAGE.id in member.store.index.images]


async def test_a_service_survives_its_host_and_its_registry(cluster: Cluster, registry: RegistryServer) -> None:
    reference = await start(cluster, registry, "w1", "w2", "w3", "w4")
    registry.requests.clear()
    _, keeper = await sync(cluster)
    assert not registry.requests

    other = next(member for name, member in cluster.members.items() if name not in ("w1", keeper))
    with pytest.raises(Forbidden):
        await other.ask(IMAGES_LOCATE, WantedImage(reference=reference))
    lost = cluster.store.view().get(Node, "w1")
    cluster._put("nodes", replace(lost, status=replace(lost.status, state=NodeState.DOWN)))
    registry.fault = lambda request, seen: web.Response(status=503)
    assign(cluster, other, TaskState.PREPARING)
    await other.source.pull_missing(reference, None)
    assert (await other.store.resolve(reference)).id == IMAGE.id


@pytest.mark.parametrize("obstacle", ["constraint", "architecture", "setting"])
async def test_the_copy_goes_to_a_node_that_can_use_it(
    cluster: Cluster, registry: RegistryServer, obstacle: str
) -> None:
    await start(cluster, registry, "w1", "w2", constraint="node.id!=w2" if obstacle == "constraint" else "")
    if obstacle == "architecture":
        describe(cluster, "w2", architecture="s390x")
    cluster.members["w2"].source.pull_from_peers = obstacle != "setting"
    assert await sync(cluster) == ["w1"]
    await cluster.add("w3")
    describe(cluster, "w3", level=LEVEL)
    assert await sync(cluster) == ["w1", "w3"]


async def test_a_plain_service_gets_no_copy(cluster: Cluster, registry: RegistryServer) -> None:
    await start(cluster, registry, "w1", "w2", is_deployed=False)
    assert await sync(cluster) == ["w1"]


async def test_a_second_replica_is_the_second_copy(cluster: Cluster, registry: RegistryServer) -> None:
    reference = await start(cluster, registry, "w1", "w2", "w3", "w4")
    await cluster.members["w4"].source.pull_missing(reference, None)
    assign(cluster, cluster.members["w4"], TaskState.RUNNING)
    assert await sync(cluster) == ["w1", "w4"]


async def test_a_copy_leaves_a_short_disk_for_another_node(
    cluster: Cluster, registry: RegistryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    await start(cluster, registry, "w1", "w2", "w3")
    keeper = cluster.members[(await sync(cluster))[1]]
    await collect(keeper, ROOMY)
    assert keeper.name in await sync(cluster)

    async def measure(store: object) -> float:
        return 100 if store is keeper.store else 10

    monkeypatch.setattr(replication, "measure_used_percent", measure)
    await collect(keeper, SHORT)
    assert await sync(cluster) == [name for name in cluster.members if name != keeper.name]


async def test_a_copy_that_a_task_has_asked_for_stays(cluster: Cluster, registry: RegistryServer) -> None:
    reference = await start(cluster, registry, "w1", "w2")
    await sync(cluster)
    w2 = cluster.members["w2"]
    await w2.source.resolve(reference)
    await collect(w2, SHORT)
    assert IMAGE.id in w2.store.index.images


async def collect(member: Member, policy: ImagePolicy) -> None:
    collector = ImageCollector(member.store, policy, member.replication.needed_images)
    for _ in range(2):
        await collector.collect()


async def test_the_hint_for_an_unreachable_registry_does_not_blame_the_name(cluster: Cluster) -> None:
    (w1,) = await cluster.add("w1")
    task = make.task(make.service(task=make.template(f"127.0.0.1:{free_port()}/app:v1")))
    with pytest.raises(NotFound) as raised:
        await TaskImages(w1.source).ensure_for_task(task)
    failed = replace(task, status=replace(task.status, err=raised.value.message))
    assert "cannot reach the registry" in hint_for_task(failed)


async def test_a_copy_that_would_fill_the_disk_goes_to_another_node(
    cluster: Cluster, registry: RegistryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    reference = await start(cluster, registry, "w1", "w2", "w3")
    small = cluster.members[keepers_of(cluster.store.view(), reference, {})[1]]

    async def measure(store: object) -> int:
        return 100 if store is small.store else 1 << 40

    monkeypatch.setattr(replication, "measure_capacity_bytes", measure)
    await sync(cluster)
    assert await sync(cluster) == [name for name in cluster.members if name != small.name]


def test_a_node_that_removes_no_images_takes_no_copies() -> None:
    assert ImagePolicy().has_room_for_spares(10)
    assert not ImagePolicy(enabled=False).has_room_for_spares(10)


async def test_a_pinned_image_is_no_spare_copy(cluster: Cluster, registry: RegistryServer) -> None:
    await start(cluster, registry, "w1", "w2")
    await sync(cluster)
    w2 = cluster.members["w2"]
    assert w2.store.index.images[IMAGE.id].is_spare
    await w2.source.fetch_pinned(IMAGE.id)
    assert not w2.store.index.images[IMAGE.id].is_spare


@pytest.mark.parametrize("is_deployed", [True, False])
async def test_all_nodes_are_asked_only_for_a_deployed_image(
    cluster: Cluster, registry: RegistryServer, is_deployed: bool
) -> None:
    reference = await start(cluster, registry, "w1", "w2", "w3", "w4", is_deployed=is_deployed)
    assign(cluster, cluster.members["w2"], TaskState.PREPARING)
    location = await cluster.members["w2"].ask(IMAGES_LOCATE, WantedImage(reference=reference))
    assert ({"w3", "w4"} <= {source.address.node_id for source in location.sources}) is is_deployed
