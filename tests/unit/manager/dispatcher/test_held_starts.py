"""A task does not start on data whose last user has not been told to stop yet."""

import pytest
from msgspec.structs import replace

from api.types.objects import TaskState
from api.types.swarm import ContainerSpec, Mount, ReplicatedService, ServiceMode, TaskSpec
from manager.dispatcher.assignmentset import AssignmentSet
from manager.dispatcher.draining import HOLD_S, Draining
from tests.support.manager_networks import make_network_state, service, task

WITH_DATA = TaskSpec(container_spec=ContainerSpec(image="postgres", mounts=[Mount(source="data", target="/data")]))


def desired(message):
    return {task.id: task.desired_state for task in message.update_tasks}


async def assignments(old, new, *, template=WITH_DATA, replicas=1, labels=None):
    """The service of the store mounts the volume. No node acknowledges anything, so the order to stop is held."""
    store, state = await make_network_state(replace(old, spec=template), replace(new, spec=WITH_DATA))
    stored = service()
    spec = replace(
        stored.spec, task_template=template, mode=ServiceMode(replicated=ReplicatedService(replicas=replicas))
    )
    spec = replace(spec, labels=labels or {})
    store._memory.rows["services"].put(replace(stored, spec=spec))
    return store, AssignmentSet("n1", state, Draining(0.0), lambda: 0)


async def test_a_renamed_service_starts_with_the_order_to_stop_its_predecessor():
    old = replace(task("old", "10.1.0.3", desired_state=TaskState.REMOVE), service_id="removed")
    store, orders = await assignments(old, task("new", "10.1.0.4", state=TaskState.ASSIGNED))
    assert desired(orders.complete_message(store.view(), 100.0)) == {"old": TaskState.RUNNING, "new": TaskState.READY}
    assert orders.next(store.view(), 101.0) == []
    (message,) = orders.next(store.view(), 100.0 + HOLD_S)
    assert desired(message) == {"old": TaskState.REMOVE, "new": TaskState.RUNNING}


async def test_a_service_that_keeps_its_volume_delays_no_other_task():
    old = replace(task("old", "10.1.0.3", desired_state=TaskState.SHUTDOWN), slot=2)
    store, orders = await assignments(old, task("new", "10.1.0.4", state=TaskState.ASSIGNED))
    assert desired(orders.complete_message(store.view(), 100.0)) == {"old": TaskState.RUNNING, "new": TaskState.RUNNING}


@pytest.mark.parametrize(
    ("source", "replicas", "expected"),
    [("data", 0, TaskState.READY), ("data{{.Task.Slot}}", 1, TaskState.READY), ("data", 1, TaskState.RUNNING)],
)
async def test_scaling_down_delays_other_tasks_only_if_it_gives_data_up(source, replicas, expected):
    template = TaskSpec(container_spec=ContainerSpec(image="postgres", mounts=[Mount(source=source, target="/data")]))
    old = replace(task("old", "10.1.0.3", desired_state=TaskState.REMOVE), slot=2)
    new = replace(task("new", "10.1.0.4", state=TaskState.ASSIGNED), service_id="other")
    store, orders = await assignments(old, new, template=template, replicas=replicas)
    assert desired(orders.complete_message(store.view(), 100.0)) == {"old": TaskState.RUNNING, "new": expected}


@pytest.mark.parametrize(
    ("source", "expected"),
    [("data", TaskState.READY), ("da{{.Task.Slot}}", TaskState.READY), ("uploads", TaskState.RUNNING)],
)
async def test_a_stop_delay_holds_only_the_tasks_that_name_the_data(source, expected):
    template = TaskSpec(container_spec=ContainerSpec(image="nginx", mounts=[Mount(source=source, target="/data")]))
    old = task("old", "10.1.0.3", desired_state=TaskState.REMOVE)
    new = replace(task("new", "10.1.0.4", state=TaskState.ASSIGNED), service_id="other")
    store, orders = await assignments(old, new, template=template, replicas=0, labels={"shoal.stop-delay": "30m"})
    assert desired(orders.complete_message(store.view(), 100.0)) == {"old": TaskState.RUNNING, "new": expected}
