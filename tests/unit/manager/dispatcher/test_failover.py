"""What the dispatcher tells nodes about lost nodes, starting tasks and the path MTU, and when it stops tasks."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.objects import Meta, NodeDescription, NodeState, TaskState
from api.types.swarm import Driver, ServiceSpec
from base.clock import NS
from manager.dispatcher.assignmentset import AssignmentSet
from manager.dispatcher.draining import Draining
from manager.dispatcher.liveness import Liveness
from manager.labels.validate import check_labels
from tests.support.manager_networks import desired_networks, make_network_state, network, node, service, task

NODES = (node("n1", "192.168.0.1"), node("n2", "192.168.0.2", NodeState.DOWN))
CLIENT = replace(task("client", "10.1.0.6"), slot=2)


@pytest.mark.parametrize(
    ("desired", "replacement", "node_down"),
    [
        (TaskState.RUNNING, None, True),
        (TaskState.SHUTDOWN, None, True),
        (TaskState.SHUTDOWN, TaskState.STARTING, True),
        (TaskState.SHUTDOWN, TaskState.RUNNING, False),
        (TaskState.REMOVE, None, False),
    ],
)
async def test_a_task_of_a_lost_node_is_offered_until_its_replacement_runs(desired, replacement, node_down) -> None:
    others = [task("new", "10.1.0.4", state=replacement)] if replacement else []
    store, state = await make_network_state(
        task("old", "10.1.0.3", "n2", desired_state=desired), CLIENT, *others, nodes=NODES
    )
    (entry,) = desired_networks(state, store, "n1").services.values()
    old = entry.tasks[0]
    assert (old.node_down, old.serving, old.pending) == (node_down, False, False)
    assert [task.id for task in entry.tasks if task.pending] == ["new"] * (replacement is TaskState.STARTING)


@pytest.mark.parametrize(
    ("reported", "option", "mtu"),
    [((1500, 1420), None, 1370), ((1420, 0), None, 1370), ((1500, 70), None, 1150), ((1420, 1420), "9000", 8950)],
)
async def test_the_mtu_follows_the_smallest_reported_path(reported, option, mtu) -> None:
    nodes = tuple(
        replace(node, description=NodeDescription(data_path_mtu=own)) for node, own in zip(NODES, reported, strict=True)
    )
    options = {"com.docker.network.driver.mtu": option} if option else {}
    store, state = await make_network_state(
        CLIENT, nodes=nodes, net=network(driver_configuration=Driver(options=options))
    )
    assert desired_networks(state, store, "n1").networks["net"].mtu == mtu


@pytest.mark.parametrize(("changed_s_ago", "held_s"), [(0, 20), (15, 5), (-3600, 20)])
async def test_the_stop_delay_counts_from_the_order_also_under_a_new_leader(changed_s_ago: int, held_s: int) -> None:
    stopping = task(
        "t", "10.1.0.3", desired_state=TaskState.SHUTDOWN, meta=Meta(updated_at=(9000 - changed_s_ago) * NS)
    )
    store, state = await make_network_state(replace(stopping, networks=[]))
    store._memory.rows["services"].put(service(**{"shoal.stop-delay": "20s"}))
    orders = AssignmentSet("n1", state, Draining(0.0), lambda: 9000 * NS)
    assert orders.complete_message(store.view(), 100.0).update_tasks[0].desired_state is TaskState.RUNNING
    assert orders.retry_s == held_s
    assert orders.next(store.view(), 99.9 + held_s) == []
    (message,) = orders.next(store.view(), 100.0 + held_s)
    assert (message.update_tasks[0].desired_state, orders.retry_s) == (TaskState.SHUTDOWN, None)


@pytest.mark.parametrize("text", ["", "20", "-1s", "2h", "soon", "9" * 400 + "s"])
def test_an_invalid_stop_delay_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(InvalidArgument, match="example: 20s"):
        check_labels(ServiceSpec(name="web", labels={"shoal.stop-delay": text}))


@pytest.mark.parametrize(("silent_s", "down_after_s"), [(0, 15), (4, 11), (600, 5)])
def test_a_new_leader_continues_the_timeout_of_the_previous_one(silent_s: int, down_after_s: int) -> None:
    liveness = Liveness()
    liveness.silent_for("previous", silent_s, 0.0, 5.0)
    down = [liveness.find_overdue(["previous", "other"], second, 5.0) for second in range(16)]
    assert down[down_after_s - 1] == []
    assert (down[down_after_s][0], down[15]) == ("previous", ["previous", "other"])
