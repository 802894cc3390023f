"""Tasks of one slot that can write to the same data."""

import pytest
from msgspec.structs import replace

from api.types.mountsharing import shared_mount, start_first_warning
from api.types.objects import TaskState
from api.types.swarm import ContainerSpec, Driver, Mount, TaskSpec, UpdateConfig, VolumeOptions
from manager.orchestrator.restart import release_time
from manager.orchestrator.slots import Slot, make_task
from tests.unit.manager import make

LOCAL = Mount(source="data", target="/data")
NFS = replace(LOCAL, volume_options=VolumeOptions(driver_config=Driver(options={"type": "nfs", "o": "addr=nas"})))
START_FIRST = UpdateConfig(order="start-first")


def bind(source, read_only=False):
    return Mount(type="bind", source=source, target="/data", read_only=read_only)


def service(mount, update=None):
    return make.service(task=TaskSpec(container_spec=ContainerSpec(image="db", mounts=[mount])), update=update)


@pytest.mark.parametrize(
    ("first", "second", "shared"),
    [
        (bind("/srv/db"), bind("/srv/db/"), True),
        (bind("/srv"), bind("/srv/db", read_only=True), True),
        (bind("/srv/db"), bind("/srv/db2"), False),
        (bind("/srv", read_only=True), bind("/srv", read_only=True), False),
        (LOCAL, replace(LOCAL, target="/elsewhere"), True),
        (LOCAL, replace(LOCAL, source="other"), False),
        (Mount(type="tmpfs", target="/t"), Mount(type="tmpfs", target="/t"), False),
    ],
)
def test_which_mounts_count_as_shared_data(first, second, shared):
    assert (shared_mount([first], [second]) is not None) is shared
    assert (shared_mount([second], [first]) is not None) is shared


@pytest.mark.parametrize(
    ("mount", "node", "time_limit"),
    [(LOCAL, "n1", False), (LOCAL, "n2", True), (NFS, "n2", False), (bind("/nas", read_only=True), "n1", True)],
)
def test_the_manager_waits_without_time_limit_for_a_task_with_the_same_data(mount, node, time_limit):
    old = make.task(service(mount), on="n1", desired=TaskState.SHUTDOWN)
    new = make.task(service(mount), on=node, state=TaskState.READY, desired=TaskState.READY)
    assert (release_time(new, [old], {"n1": make.node("n1")}) is not None) is time_limit


@pytest.mark.parametrize(("update", "stop_first"), [(None, True), (START_FIRST, False)])
def test_a_task_carries_the_update_order_to_its_node(update, stop_first):
    assert make_task(make.context(service(LOCAL, update)), Slot(1, "", [])).stop_first is stop_first


def test_start_first_with_a_writable_local_volume_gets_a_warning():
    assert "volume data" in start_first_warning(service(LOCAL, START_FIRST).spec)
    assert "--rollback-order stop-first" in start_first_warning(
        replace(service(LOCAL).spec, rollback_config=START_FIRST)
    )
    assert start_first_warning(service(LOCAL).spec) == ""
    declared = replace(service(LOCAL, START_FIRST).spec, labels={"shoal.share-volumes": "true"})
    assert start_first_warning(declared) == ""
    for mount in (replace(LOCAL, read_only=True), replace(LOCAL, source="{{.Task.ID}}"), Mount(target="/d"), NFS):
        assert start_first_warning(service(mount, START_FIRST).spec) == ""
