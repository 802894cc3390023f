"""Ports of mode host: each node publishes those of its own tasks, so two tasks with the same one are never on one."""

from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from api import errors
from api.rules.wording.hints import hint_for_task
from api.types.objects import Endpoint, NodeState, Service, Task, TaskState, TaskStatus
from api.types.swarm import EndpointSpec, PortConfig, ServiceSpec, UpdateConfig
from manager import operations as ops
from manager.allocator.networks import wanted_networks
from manager.allocator.ports import allocate, is_allocated
from manager.dispatcher.networks import entries_of
from manager.scheduler.decide import decide
from manager.scheduler.loop import _apply_decision
from tests.support.controlapi import api, spec
from tests.unit.manager import make
from tests.unit.manager.model import Model


def on_host(*ports: int) -> EndpointSpec:
    return EndpointSpec(ports=[PortConfig(target_port=80, published_port=port, publish_mode="host") for port in ports])


def task(slot: int = 1, *ports: int, on: str = "", **arguments: Any) -> Task:
    state = TaskState.RUNNING if on else TaskState.PENDING
    made = make.task(make.service(), slot, on=on, **{"state": state} | arguments)
    return replace(made, endpoint=Endpoint(ports=on_host(*ports).ports))


@pytest.mark.promise("1.25/services.create.body.EndpointSpec.Ports.PublishMode")
def test_the_scheduler_keeps_tasks_with_the_same_port_apart() -> None:
    nodes = [make.node("n1"), make.node("n2")]
    placed = [replace(task(1, 8080, on="n1"), service_id="other")]
    first, second = decide([task(1, 8080), task(2, 8080)], nodes, placed)
    assert (first.node_id, second.node_id) == ("n2", "")
    assert second.reason == "no suitable node (host-mode port already in use on 2 nodes)"
    assert all(decision.node_id for decision in decide([task(3, 8081), task(4, 0), task(5, 0)], nodes, placed))


def test_a_port_is_free_when_its_task_has_stopped() -> None:
    nodes = [make.node("n1")]
    stopping = task(1, 8080, on="n1", desired=TaskState.SHUTDOWN)
    assert decide([task(2, 8080)], nodes, [stopping])[0].node_id == ""
    follower = task(1, 8080, desired=TaskState.READY)
    assert decide([follower], nodes, [stopping])[0].node_id == "n1", "it is held until the one before it has stopped"
    other = task(2, 8080, on="n1", desired=TaskState.SHUTDOWN, state=TaskState.READY)
    assert decide([follower], nodes, [other, stopping])[0].node_id == "", "two to wait for"
    over = replace(stopping, status=TaskStatus(state=TaskState.SHUTDOWN))
    assert decide([task(2, 8080)], nodes, [over])[0].node_id == "n1"


def test_a_port_on_a_labelled_address_needs_a_node_with_the_label() -> None:
    wish = replace(task(1, 8080), labels={"shoal.publish.8080": "node.labels.public"})
    (waiting,) = decide([wish], [make.node("n1")], [])
    assert waiting.reason == "no suitable node (no label with an address for the published port on 1 node)"
    assert hint_for_task(replace(wish, status=TaskStatus(err=waiting.reason))) == (
        "docker node update --label-add public=ADDRESS NODE"
    )
    labelled = make.node("n2", labels={"public": "192.0.2.1"})
    (found,) = decide([wish], [make.node("n1"), labelled], [])
    placed = _apply_decision(found, labelled, 5)
    assert placed is not None
    assert (placed.node_id, placed.labels) == ("n2", {"shoal.publish.8080": "192.0.2.1"})


def test_the_mesh_ignores_host_mode_ports() -> None:
    service = Service(id="a", spec=ServiceSpec(name="a", endpoint_spec=on_host(0, 8080)))
    endpoint = allocate(service, set())
    assert isinstance(endpoint, Endpoint)
    assert [port.published_port for port in endpoint.ports] == [0, 8080], "each node finds what is left open"
    assert is_allocated(replace(service, endpoint=endpoint))
    assert wanted_networks(service, "ingress", ()) == {}


async def test_services_can_share_a_port_only_in_host_mode() -> None:
    _, writes, _ = await api()
    for name in ("a", "b"):
        await writes.create_service(ops.CreateService(spec=replace(spec(name), endpoint_spec=on_host(8080))))
    mesh = EndpointSpec(ports=[PortConfig(target_port=80, published_port=8080)])
    with pytest.raises(errors.InvalidArgument, match=r"already in use by service 'a' \(.*\) as a host-published port"):
        await writes.create_service(ops.CreateService(spec=replace(spec("c"), endpoint_spec=mesh)))


@pytest.mark.parametrize("seed", range(6))
async def test_an_update_of_the_port_replaces_the_tasks_and_frees_it_first(seed: int) -> None:
    model = Model(seed)
    await model.begin(3)
    service = make.service(3, update=UpdateConfig(parallelism=2))

    async def update(*ports: int, image: str = "busybox") -> None:
        template = make.template(image)
        changed = replace(service.spec, endpoint_spec=on_host(*ports), task_template=template)
        await model.put_service(replace(service, spec=changed))
        for _ in range(40):
            await model.settle(1)
            held = Counter((task.node_id, port) for task in running(model) for port in task.host_ports)
            assert max(held.values(), default=0) <= 1
        assert [[port.published_port for port in task.host_ports] for task in running(model)] == [list(ports)] * 3
        assert {task.spec.container_spec.image for task in running(model)} == {image}

    await update(8080)
    await update(8080, 8081)
    before = {task.id for task in running(model)}
    await model.put_service(replace(service, spec=replace(service.spec, endpoint_spec=on_host(8081, 8080))))
    await model.settle(20)
    assert {task.id for task in running(model)} == before, "in another order they are the same"
    await update(8080, 8081, image="busybox:2")
    await model.set_node("n1", state=NodeState.DOWN)
    await model.settle(10)
    waiting = [task for task in model.store.view().all(Task) if task.status.state is TaskState.PENDING]
    assert [task.status.err for task in waiting] == [
        "no suitable node (host-mode port already in use on 2 nodes; 1 node not available for new tasks)"
    ]
    assert entries_of(model.store.view(), "svc") == {}


def running(model: Model) -> list[Task]:
    ids = {task_id for here in model.running.values() for task_id in here}
    return [task for task in model.store.view().all(Task) if task.id in ids]
