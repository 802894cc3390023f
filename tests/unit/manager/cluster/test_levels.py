"""A swarm of two releases: what an older member would drop without a word is kept from it."""

import msgspec
import pytest

from api.errors import NotSupported
from api.types.levels import LEVEL
from api.types.objects import ManagerStatus, NodeState, TaskState
from api.types.swarm import ContainerSpec, NodeSpec, ServiceSpec, TaskSpec
from manager import operations as ops
from manager.controlapi.featurelevel import check_joiner
from manager.labels import validate
from manager.scheduler.decide import decide
from manager.store.transitions import Component
from tests.support.controlapi import api
from tests.support.feature_levels import Leader, at
from tests.unit.manager import make

LATER = TaskSpec(container_spec=ContainerSpec(image="busybox", read_only=True))
NEXT = LEVEL + 1


@pytest.fixture(autouse=True)
def later_features(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ContainerSpec, "level", {"read_only": NEXT}, raising=False)
    monkeypatch.setattr(validate, "SERVICE_LABELS", [validate.ServiceLabel("shoal.scale", lambda spec: None, NEXT)])


def test_tasks_go_to_nodes_that_know_their_fields() -> None:
    service = make.service(task=LATER)
    pending = [make.task(service, 1, state=TaskState.PENDING, on="")]
    old, new = at(LEVEL, make.node("old")), at(NEXT, make.node("new"))
    assert decide(pending, [old, new], [])[0].node_id == "new"
    assert "older release" in decide(pending, [old], [])[0].reason


async def test_a_spec_waits_until_all_managers_know_its_fields() -> None:
    status = ManagerStatus(raft_id=1)
    managers = [at(NEXT, make.node("m1", manager_status=status)), at(LEVEL, make.node("m2", manager_status=status))]
    store, _, _ = await api(*managers, at(LEVEL, make.node("w1")))
    leader = Leader()
    control = make.control_of(store, leader)
    with pytest.raises(NotSupported, match="ReadOnly: manager host-m2"):
        await control.create_service(ServiceSpec(name="web", task_template=LATER))
    assert await control.create_service(ServiceSpec(name="web", task_template=make.template())) == "id"
    assert len(leader.asked) == 1


async def test_a_manager_that_does_not_know_a_label_in_use_cannot_join() -> None:
    """An older manager would forget what it can't read of such a service."""
    service = make.service()
    store, _, _ = await api(make.node("m1", manager_status=ManagerStatus(raft_id=1)))
    check_joiner(store.view(), LEVEL)
    labelled = msgspec.structs.replace(service.spec, labels={"shoal.scale": "2-10 cpu=60%"})
    await store.update(Component.CONTROL_API, lambda batch: batch.put(msgspec.structs.replace(service, spec=labelled)))
    with pytest.raises(NotSupported, match=r"label shoal\.scale"):
        check_joiner(store.view(), LEVEL)
    check_joiner(store.view(), NEXT)


async def test_an_older_worker_is_not_promoted() -> None:
    store, writes, _ = await api(make.node("w1"))
    await store.update(Component.CONTROL_API, lambda batch: batch.put(make.service(task=LATER)))
    with pytest.raises(NotSupported, match="upgrade it first"):
        await writes.update_node(
            ops.UpdateNode(ref="w1", spec=NodeSpec(role="manager", availability="active"), version=1)
        )


async def test_a_long_dead_manager_blocks_no_feature() -> None:
    store, _, _ = await api(at(0, make.node("m2", state=NodeState.DOWN, manager_status=ManagerStatus(raft_id=2))))
    assert await make.control_of(store, Leader()).create_service(ServiceSpec(name="web", task_template=LATER)) == "id"


async def test_a_snapshot_has_no_empty_table() -> None:
    store, _, _ = await api(make.node("m1"))
    assert all(msgspec.msgpack.decode(store.snapshot())["tables"].values())
