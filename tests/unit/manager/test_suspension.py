"""A stopped service, as the managers see it. The simulation has the commands (`test_stops.py`)."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict
from api.types.dataplan import DataRequest
from api.types.labels import STACK_LABEL
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import TaskState
from api.types.swarm import ContainerSpec, GlobalService, Mount, ServiceMode, TaskSpec
from base.ids import swarm_id
from manager import operations as ops
from manager.autoscaler.decide import may_scale
from manager.orchestrator.plan import plan_service
from manager.orchestrator.slots import Context
from manager.stacks.mutations import handlers
from manager.store.transitions import Component
from manager.suspension import start_service, stop_service
from manager.volumes.backups import _after_stop
from manager.volumes.reservations import reservations_by_node
from tests.support.controlapi import api
from tests.unit.manager import make
from worker.engine.volumes.filters import make_matcher
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.pruning import VolumePruning

NOW = 10**18
NODES = {name: make.node(name) for name in ("n1", "n2")}


def _plan(service, tasks):
    return [task for group in plan_service(Context(service, NODES, NOW, swarm_id), tasks).groups for task in group]


def _as_global(service):
    return replace(service, spec=replace(service.spec, mode=ServiceMode(global_=GlobalService())))


def _with_volume(name):
    mount = Mount(type="volume", source=name, target="/data")
    return make.service(task=TaskSpec(container_spec=ContainerSpec(image="busybox", mounts=[mount])))


def test_a_global_service_stops_on_all_nodes_and_returns_to_them():
    stopped = stop_service(_as_global(make.service()), NOW)
    told = _plan(stopped, [make.task(stopped, 0, state=TaskState.RUNNING, on=name) for name in NODES])
    assert [task.desired_state for task in told] == [TaskState.SHUTDOWN] * 2
    ended = [replace(task, status=replace(task.status, state=TaskState.SHUTDOWN)) for task in told]
    assert _plan(stopped, ended) == []
    assert sorted(task.node_id for task in _plan(start_service(stopped, NOW), ended)) == ["n1", "n2"]


def test_the_autoscaler_leaves_a_stopped_service_alone():
    stopped = stop_service(make.service(), NOW)
    assert not may_scale(stopped)
    assert may_scale(start_service(stopped, NOW))


async def test_only_a_plan_that_knows_of_the_stop_begins_a_revision():
    store, _, _ = await api(make.node("m1"))
    service = stop_service(make.service(), NOW)
    service = replace(service, spec=replace(service.spec, labels={STACK_LABEL: "shop"}))
    await store.update(Component.CONTROL_API, lambda batch: batch.put(service))

    async def begin(stack, stopped):
        await handlers(store)[ops.LockStack](ops.LockStack(stack=stack, token="t", holder="me"))
        operation = ops.BeginRevision(stack=stack, token="t", data=DataRequest(), stopped=stopped)
        return await handlers(store)[ops.BeginRevision](operation)

    with pytest.raises(Conflict, match="shoal start shop"):
        await begin("shop", [])
    assert await begin("shop", [service.spec.name])
    assert await begin("blog", [])


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        (replace(_with_volume("data"), slots={1: SlotStatus(home="n2", removed_at=NOW)}), {"n2": ["data"]}),
        (_with_volume("data"), {"n1": ["data"], "n2": ["data"]}),
        (_as_global(_with_volume("on-{{.Node.Hostname}}")), {"n1": ["on-host-n1"], "n2": ["on-host-n2"]}),
        (_with_volume(""), {}),
    ],
    ids=["scaled to 0", "without a home", "global", "anonymous"],
)
async def test_volumes_are_reserved_where_the_data_may_be(service, expected):
    store, _, _ = await api(*NODES.values())
    await store.update(Component.CONTROL_API, lambda batch: batch.put(service))
    reserved = reservations_by_node(store.view())
    assert {node_id: list(volumes) for node_id, volumes in reserved.items()} == expected


def test_a_reserved_volume_is_neither_pruned_nor_dangling():
    pruning, is_dangling = VolumePruning.parse({"all": ["true"]}), make_matcher({"dangling": ["true"]})
    unused, reserved = VolumeRecord(name="data"), VolumeRecord(name="data", services=("db",))
    assert not pruning.may_remove(reserved)
    assert not is_dangling(reserved)
    assert pruning.may_remove(unused)
    assert is_dangling(unused)


@pytest.mark.parametrize(("copied_at", "run_id"), [(0, ""), (NOW, "run")])
async def test_the_start_cancels_the_last_backup_until_it_has_its_copy(copied_at, run_id):
    store, _, _ = await api(*NODES.values())
    status = BackupStatus(since=1, started_at=NOW, run_id="run", served_stop=NOW, copied_at=copied_at)
    after = _after_stop(store.view(), [], status)
    assert (after.run_id, after.error, after.served_stop) == (run_id, "", 0)
