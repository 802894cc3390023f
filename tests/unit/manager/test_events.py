"""Events of a swarm's objects."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from api.types.objects import (
    Endpoint,
    ManagerStatus,
    Meta,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    Service,
    UpdateStatus,
)
from api.types.swarm import (
    ContainerSpec,
    NodeSpec,
    PortConfig,
    ReplicatedService,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from manager.events import action_of, attributes_of, emit_changes, emit_leader_changes, find_missed_changes, is_news
from manager.store.memory import Change
from manager.store.store import Batch
from manager.store.transitions import Component
from raft.status import LeadershipChange
from tests.support.manager_store import new_store


def node(availability: Any = "", state: NodeState = NodeState.READY) -> Node:
    spec = NodeSpec(availability=availability)
    return Node(id="n", spec=spec, description=NodeDescription(hostname="m1"), status=NodeStatus(state=state))


def service(replicas: int, state: str = "", image: str = "b:1") -> Service:
    task = TaskSpec(container_spec=ContainerSpec(image=image))
    spec = ServiceSpec(
        name="web", task_template=task, mode=ServiceMode(replicated=ReplicatedService(replicas=replicas))
    )
    return Service(id="s", spec=spec, update_status=UpdateStatus(state=state) if state else None)


@pytest.mark.promise(*(f"1.30/misc.events.response.events.node.{action}" for action in ("create", "update", "remove")))
@pytest.mark.parametrize(
    ("old", "new", "action", "attributes"),
    [
        (None, node(), "create", {"name": "m1"}),
        (node(), None, "remove", {"name": "m1"}),
        (node(), node("active"), "update", {"name": "m1"}),
        (
            node(),
            node("drain", NodeState.DOWN),
            "update",
            {
                "name": "m1",
                "availability.old": "active",
                "availability.new": "drain",
                "state.old": "ready",
                "state.new": "down",
            },
        ),
        (service(1), service(2), "update", {"name": "web", "replicas.old": "1", "replicas.new": "2"}),
        (
            service(1),
            service(1, image="b:2"),
            "update",
            {"name": "web", "image.old": "b:1", "image.new": "b:2"},
        ),
        (service(1), service(1, "updating"), "update", {"name": "web", "updatestate.new": "updating"}),
    ],
)
def test_store_changes_emit_events(old: Any, new: Any, action: str, attributes: dict[str, str]) -> None:
    change = Change(1, "nodes", "x", old, new)
    assert (action_of(change), attributes_of(change)) == (action, attributes)


def test_an_empty_network_allocation_emits_no_event() -> None:
    old = service(1)
    bare, with_ports = (replace(old, endpoint=Endpoint(ports=ports)) for ports in ([], [PortConfig(target_port=80)]))
    assert not is_news(Change(1, "services", "s", old, bare))
    assert is_news(Change(1, "services", "s", old, with_ports))
    assert is_news(Change(1, "services", "s", old, replace(bare, spec=service(2).spec)))
    assert is_news(Change(1, "services", "s", None, old))


Told = tuple[str, str, str, Mapping[str, str]]


async def test_changes_that_arrive_in_a_snapshot_emit_events() -> None:
    ahead, _ = new_store()
    behind, _ = new_store()

    def begin(batch: Batch) -> None:
        batch.put(service(1))
        batch.put(node())

    await ahead.update(Component.CONTROL_API, begin)
    behind.restore(ahead.view().index, ahead.snapshot())
    told: asyncio.Queue[Told] = asyncio.Queue()
    async with asyncio.TaskGroup() as group:
        reporting = group.create_task(emit_changes(behind, lambda *event: told.put_nowait(event)))
        await asyncio.sleep(0)
        known = ahead.view().all(Service)[0]
        await ahead.update(Component.CONTROL_API, lambda batch: batch.put(replace(service(3), meta=known.meta)))
        await ahead.update(Component.CONTROL_API, lambda batch: batch.delete(ahead.view().all(Node)[0]))
        behind.restore(ahead.view().index, ahead.snapshot())
        found = [await asyncio.wait_for(told.get(), 5) for _ in range(2)]
        reporting.cancel()
    assert found == [
        ("node", "remove", "n", {"name": "m1"}),
        ("service", "update", "s", {"name": "web", "replicas.old": "1", "replicas.new": "3"}),
    ]


def test_an_unchanged_object_in_a_snapshot_emits_no_event() -> None:
    old = replace(service(1), meta=Meta(version=4))
    assert find_missed_changes({("services", "s"): old}, {("services", "s"): old}, 9) == []
    assert find_missed_changes({}, {("services", "s"): old}, 9) == [Change(9, "services", "s", None, old)]


async def test_another_leader_is_an_update_of_both_nodes() -> None:
    store, _ = new_store()

    def begin(batch: Batch) -> None:
        for number in (1, 2):
            batch.put(replace(node(), id=f"n{number}", manager_status=ManagerStatus(raft_id=number, addr="a:1")))

    async def leaderships() -> AsyncIterator[LeadershipChange]:
        for term, leader_id in enumerate((0, 1, 0, 1, 2)):
            yield LeadershipChange(term=term, leader_id=leader_id, leader_addr="", is_leader=False)

    await store.update(Component.CONTROL_API, begin)
    told: list[Told] = []
    await emit_leader_changes(leaderships(), store, lambda *event: told.append(event))
    assert told == [
        ("node", "update", "n1", {"name": "m1", "leader.old": "true", "leader.new": "false"}),
        ("node", "update", "n2", {"name": "m1", "leader.old": "false", "leader.new": "true"}),
    ]
