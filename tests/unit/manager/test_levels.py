"""A swarm of two releases: what an older member would drop without a word is kept from it."""

from __future__ import annotations

import msgspec
import pytest

from api.errors import NotSupported
from api.types.objects import ManagerStatus, TaskState
from api.types.swarm import ContainerSpec, ServiceSpec, TaskSpec
from manager.controlapi.featurelevel import check_joiner
from manager.scheduler.decide import decide
from manager.store.transitions import Component
from tests.support.controlapi import api
from tests.support.feature_levels import Leader, at
from tests.unit.manager import make

LATER = TaskSpec(container_spec=ContainerSpec(image="busybox", read_only=True))


def test_tasks_go_to_nodes_that_know_their_fields() -> None:
    service = make.service(task=LATER)
    pending = [make.task(service, 1, state=TaskState.PENDING, on="")]
    old, new = at(0, make.node("old")), at(1, make.node("new"))
    assert decide(pending, [old, new], [])[0].node_id == "new"
    assert "older release" in decide(pending, [old], [])[0].reason


async def test_a_spec_waits_until_all_managers_know_its_fields() -> None:
    status = ManagerStatus(raft_id=1)
    managers = [at(1, make.node("m1", manager_status=status)), at(0, make.node("m2", manager_status=status))]
    store, _, _ = await api(*managers, at(0, make.node("w1")))
    leader = Leader()
    control = make.control_of(store, leader)
    with pytest.raises(NotSupported, match="ReadOnly: manager host-m2"):
        await control.create_service(ServiceSpec(name="web", task_template=LATER))
    assert await control.create_service(ServiceSpec(name="web", task_template=make.template())) == "id"
    assert len(leader.asked) == 1


async def test_a_manager_that_knows_a_label_no_more_than_its_records_stays_out() -> None:
    """An older manager would forget what it can't read of such a service."""
    service = make.service()
    store, _, _ = await api(make.node("m1", manager_status=ManagerStatus(raft_id=1)))
    check_joiner(store.view(), 1)
    labelled = msgspec.structs.replace(service.spec, labels={"shoal.scale": "2-10 cpu=60%"})
    await store.update(Component.CONTROL_API, lambda batch: batch.put(msgspec.structs.replace(service, spec=labelled)))
    with pytest.raises(NotSupported, match=r"label shoal\.scale"):
        check_joiner(store.view(), 1)
    check_joiner(store.view(), 2)
