"""What a client reads right after a response is what it can change: no loop of the leader is still at it."""

import asyncio
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from api.types.objects import Service, SwarmNetwork, Task, TaskState, UpdateStatus
from api.types.swarm import EndpointSpec, NetworkSpec, PortConfig, ServiceSpec
from manager import convergence
from manager import operations as ops
from manager.allocator.loop import Allocator
from manager.controlapi.mutations import Mutations
from manager.convergence import Convergence, is_service_settled
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from tests.support.controlapi import FakeMembers
from tests.support.manager_store import new_store
from tests.unit.manager import make


def handlers(store: Store) -> ops.Handlers:
    return Convergence(store).handlers(Mutations(store, FakeMembers(), lambda root: "token").handlers())


async def answered(operation: ops.Operation, store: Store, loop_acts: Callable[[], Any]) -> Any:
    """The response, which must not come before the loop has acted."""
    async with asyncio.TaskGroup() as group:
        answer = group.create_task(handlers(store)[type(operation)](operation))
        for _ in range(50):
            await asyncio.sleep(0)
        assert not answer.done()
        await loop_acts()
        async with asyncio.timeout(1):
            return await answer


async def test_a_new_service_has_its_ports_when_its_id_is_reported() -> None:
    store, _ = new_store()
    spec = ServiceSpec(
        name="web", task_template=make.template(), endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=80)])
    )
    service_id = await answered(ops.CreateService(spec=spec), store, Allocator(store).allocate)
    service = store.view().get(Service, service_id)
    assert service is not None
    assert service.endpoint is not None
    assert service.endpoint.ports[0].published_port


async def test_a_new_network_has_its_subnet_when_its_id_is_reported() -> None:
    store, _ = new_store()
    network_id = await answered(ops.CreateNetwork(spec=NetworkSpec(name="app")), store, Allocator(store).allocate)
    network = store.view().get(SwarmNetwork, network_id)
    assert network is not None
    assert network.pools


async def test_an_update_has_begun_when_it_is_answered() -> None:
    store, _ = new_store()
    async with asyncio.TaskGroup() as group:
        made = group.create_task(
            handlers(store)[ops.CreateService](
                ops.CreateService(spec=ServiceSpec(name="web", task_template=make.template()))
            )
        )
        await asyncio.sleep(0)
        await Allocator(store).allocate()
        service = store.view().get(Service, await made)
    assert service is not None
    task = Task(id="t", service_id=service.id, slot=1, desired_state=TaskState.RUNNING, spec=make.template("old"))

    def run(batch: Batch) -> None:
        batch.put(task)

    async def begin() -> None:
        def change(batch: Batch) -> None:
            found = batch.view.get(Service, service.id)
            batch.put(msgspec.structs.replace(found, update_status=UpdateStatus(state="updating")))

        await store.update(Component.ORCHESTRATOR, change)

    await store.update(Component.ORCHESTRATOR, run)
    spec = msgspec.structs.replace(service.spec, task_template=make.template("new"))
    await answered(ops.UpdateService(ref="web", spec=spec, version=service.meta.version), store, begin)


async def test_the_wait_for_an_impossible_allocation_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(convergence, "SETTLE_S", 0.05)
    store, _ = new_store()
    async with asyncio.timeout(5):
        service_id = await handlers(store)[ops.CreateService](
            ops.CreateService(spec=ServiceSpec(name="web", task_template=make.template()))
        )
    service = store.view().get(Service, service_id)
    assert service is not None
    assert not is_service_settled(store.view(), service)
