"""A freed address goes to another container only when no node can reach it by mistake."""

import random
from operator import methodcaller

import pytest
from msgspec.structs import replace

from api.errors import Unavailable
from api.rpc.server import Peer
from api.types.dispatch import AttachRequest
from api.types.levels import LEVEL
from api.types.objects import Node, NodeDescription, NodeState, Service, SwarmNetwork, Task, TaskState
from api.types.swarm import NetworkSpec
from base.clock import NS
from manager.allocator.loop import Allocator
from manager.allocator.reuse import PATIENCE_S
from manager.attachments import Attachments
from manager.dispatcher.draining import Draining
from manager.dispatcher.networks import NetworkState
from manager.dispatcher.wakeups import Wakeups
from manager.store.addresses import KEPT_COUNT, KEPT_NS, AddressHistory, AddressUse
from manager.store.transitions import Component
from tests.support.manager_networks import desired_networks, fill, network, node, service
from tests.support.manager_store import new_store

NODES = ("n1", "n2", "n3")


class World:
    """A network with 12 addresses for containers, and what each node knows of it."""

    def __init__(self) -> None:
        self.store, _ = new_store()
        self.applied: dict[str, int] = {}
        self.stalled_s = 0.0
        self.known: dict[str, dict[str, str]] = {}
        self.allocator = Allocator(self.store, self.progress)
        self._count = 0

    async def begin(self) -> None:
        """Each node gets a task that stays."""
        nodes = [
            replace(node(name, f"192.168.0.{name[1]}"), description=NodeDescription(hostname=name, level=LEVEL))
            for name in NODES
        ]
        await fill(self.store, network(subnet="10.1.0.0/28", attachable=True), service(), *nodes)
        for name in NODES:
            await self.start(name)
        self.acknowledge(*NODES)

    def progress(self, node_id: str) -> tuple[int, float]:
        return self.applied.get(node_id, 0), self.stalled_s

    def get(self, node_id: str) -> Node:
        return self.store.view().by_id(Node)[node_id]

    def holders(self) -> dict[str, str]:
        tasks = (task for task in self.store.view().all(Task) if task.node_id)
        return {address(task): task.id for task in tasks}

    def acknowledge(self, *node_ids: str) -> None:
        for node_id in node_ids:
            self.applied[node_id], self.known[node_id] = self.store.view().index, self.holders()

    async def set_state(self, node_id: str, state: NodeState) -> None:
        await fill(self.store, replace(self.get(node_id), status=replace(self.get(node_id).status, state=state)))

    def change_leader(self) -> None:
        self.store.restore(self.store.view().index, self.store.snapshot())
        self.applied.clear()
        self.allocator = Allocator(self.store, self.progress)

    async def start(self, node_id: str = "n1") -> Task:
        """A task that got no address is deleted again."""
        self._count += 1
        await fill(self.store, Task(id=f"t{self._count}", service_id="svc"), component=Component.ORCHESTRATOR)
        await self.allocator.allocate()
        task = self.store.view().by_id(Task)[f"t{self._count}"]
        if not task.networks:
            await self.remove(task)
            return task
        assigned = replace(task, node_id=node_id, status=replace(task.status, state=TaskState.ASSIGNED))
        await fill(self.store, assigned, component=Component.SCHEDULER)
        return self.store.view().by_id(Task)[task.id]

    async def remove(self, *tasks: Task) -> None:
        await self.store.update(Component.REAPER, lambda batch: [batch.delete(task) for task in tasks])


def address(task: Task) -> str:
    return task.networks[0].addresses[0].partition("/")[0]


async def emptied() -> tuple[World, list[Task]]:
    """A network that was full; n3 has missed the removal of the returned tasks."""
    world = World()
    await world.begin()
    tasks = [await world.start() for _ in range(9)]
    world.acknowledge(*NODES)
    for task in tasks:
        await world.remove(task)
    world.acknowledge("n1", "n2")
    return world, tasks


async def test_a_down_node_blocks_reuse_only_of_addresses_that_it_knew() -> None:
    world = World()
    await world.begin()
    known = [await world.start() for _ in range(6)]
    world.acknowledge(*NODES)
    await world.set_state("n3", NodeState.DOWN)
    await world.remove(*known)
    for _ in range(30):
        world.change_leader()
        world.acknowledge("n1", "n2")
        task = await world.start()
        assert address(task) not in map(address, known)
        await world.remove(task)
    assert not world.get("n3").stale_addresses


async def test_a_virtual_ip_is_reserved_like_the_address_of_a_task() -> None:
    """The absent node's DNS still returns it, and its containers use that after the node has caught up."""
    world = World()
    await world.begin()
    await world.set_state("n3", NodeState.DOWN)
    for number in range(15):
        old = world.store.view().all(Service)[0]
        await world.store.update(Component.CONTROL_API, methodcaller("delete", old))
        world.acknowledge("n1", "n2")
        await fill(world.store, replace(service(), id=f"s{number}", endpoint=None))
        await world.allocator.allocate()
        endpoint = world.store.view().all(Service)[0].endpoint
        assert endpoint is not None
        assert not endpoint.virtual_ips[0].addr.startswith("10.1.0.2/")


async def test_a_full_network_reuses_an_address_only_after_nodes_acknowledge_its_release() -> None:
    world, _ = await emptied()
    assert (await world.start()).status.err == (
        "no available IPv4 addresses on network net: waiting for node n3 to acknowledge the removal of addresses"
    )
    world.acknowledge("n3")
    assert (await world.start()).networks
    assert not world.get("n3").stale_addresses


@pytest.mark.parametrize("down", [True, False])
async def test_a_full_network_reuses_addresses_and_the_other_nodes_are_told(down: bool) -> None:
    world, tasks = await emptied()
    if down:
        await world.set_state("n3", NodeState.DOWN)
    else:
        world.stalled_s = PATIENCE_S
    assert address(await world.start()) == address(tasks[0])
    state = NetworkState()
    state.refresh(world.store.view(), None)
    told = [desired_networks(state, world.store, name).networks["net"].stale_addresses for name in ("n1", "n3")]
    assert told == [{"192.168.0.3": [address(tasks[0])]}, {}]


@pytest.mark.parametrize("requested", [False, True])
async def test_a_standalone_container_follows_the_same_rules(requested: bool) -> None:
    world, tasks = await emptied()
    request = AttachRequest(network="net", container_id="c", name="c", address=address(tasks[0]) * requested)
    attachments = Attachments(world.store, world.progress)
    peer = Peer(node_id="n1", role="worker", cluster_id="c", address="")
    with pytest.raises(Unavailable, match="waiting for node n3"):
        await attachments.attach(request, peer)
    await world.set_state("n3", NodeState.DOWN)
    assert (await attachments.attach(request, peer)).address == address(tasks[0])
    assert world.get("n3").stale_addresses == {"net": [address(tasks[0])]}


@pytest.mark.parametrize("seed", range(10))
async def test_no_node_can_reach_a_task_by_the_address_of_another(seed: int) -> None:
    rng, world = random.Random(seed), World()
    await world.begin()
    tasks: list[Task] = []
    for _ in range(200):
        name, draw = rng.choice(NODES), rng.random()
        down = world.get(name).status.state is NodeState.DOWN
        if draw < 0.35:
            tasks += [task for task in [await world.start()] if task.networks]
        elif draw < 0.65 and tasks:
            await world.remove(tasks.pop(rng.randrange(len(tasks))))
        elif draw < 0.9 and not down:
            world.acknowledge(name)
            await fill(world.store, replace(world.get(name), stale_addresses={}))
        elif 0.9 <= draw < 0.97:
            await world.set_state(name, NodeState.READY if down else NodeState.DOWN)
        elif draw >= 0.97:
            world.change_leader()
        for current_node in NODES:
            mistaken = {
                at for at, holder in world.holders().items() if world.known[current_node].get(at, holder) != holder
            }
            assert mistaken <= set(world.get(current_node).stale_addresses.get("net", ()))


async def test_a_new_leader_does_not_reuse_the_vxlan_id_of_a_removed_network() -> None:
    world, seen = World(), set()
    for name in ("first", "second"):
        await fill(world.store, SwarmNetwork(id=name, spec=NetworkSpec(name=name)))
        await world.allocator.allocate()
        made = world.store.view().by_id(SwarmNetwork)[name]
        seen.add(made.vni)
        await world.store.update(Component.CONTROL_API, methodcaller("delete", made))
        world.change_leader()
    assert len(seen) == 2


def test_the_history_forgets_old_addresses_that_no_node_may_know() -> None:
    uses = [
        AddressUse(network_id="net", address=str(at), since=at * NS, freed_index=at + 1, freed_at=at * NS)
        for at in range(2 * KEPT_COUNT)
    ]
    history, down = AddressHistory(uses), node("n1", "", NodeState.DOWN)
    history.prune({"n1": replace(down, meta=replace(down.meta, updated_at=9 * NS))}, KEPT_NS + 100 * NS)
    assert list(history.uses.values()) == uses[:10] + uses[100:]


def test_a_node_has_applied_what_it_has_acknowledged_or_was_not_concerned_by() -> None:
    draining = Draining(begun_s=0)
    assert draining.applied_index("n1", 10, 3) == (0, 3)
    with Wakeups().open("n1") as signal:
        progress = draining.open("n1", signal)
        signal.consume()
        progress.looked = progress.sent = 10
        assert draining.applied_index("n1", 12, 4) == (0, 4)
        draining.acknowledge("n1", 10, 0)
        assert draining.applied_index("n1", 12, 5) == (12, 0)
        progress.looked = progress.removed = 13
        assert draining.applied_index("n1", 13, 6) == (12, 1)
        draining.close("n1", progress)
    assert draining.applied_index("n1", 20, 9) == (12, 4)
