"""Tasks that return to the node with their volumes."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.objects import NodeState, Service, Task, TaskState
from manager.controlapi.validate import service_spec
from manager.orchestrator.balance import next_move, why_blocked
from manager.orchestrator.plan import plan_service
from manager.scheduler.decide import decide
from tests.unit.manager import make

STAYS = {"shoal.volumes": "stay"}


def service(word: str) -> Service:
    found = make.service(task=make.template(driver="local"))
    return replace(found, spec=replace(found.spec, labels={"shoal.volumes": word}))


def ended(of: Service, on: str, *, ran: bool = True, home: str = "") -> Task:
    task = make.task(of, state=TaskState.FAILED, on=on, at=100)
    return replace(task, status=replace(task.status, ran_at=50 if ran else 0), home=home)


def successor(of: Service, last: Task) -> Task:
    """The task that follows, ready to be placed."""
    plan = plan_service(make.context(of, make.node("n1"), make.node("n2")), [last])
    (made,) = (task for group in plan.groups for task in group if task.id != last.id)
    return replace(made, desired_state=TaskState.RUNNING, status=replace(made.status, state=TaskState.PENDING))


@pytest.mark.parametrize("word", ["stay", "prefer"])
def test_a_task_starts_again_where_its_volumes_are(word: str) -> None:
    task = successor(service(word), ended(service(word), "n2"))
    assert task.home == "n2"
    busy = [make.task(make.service(), slot, on="n2") for slot in (7, 8, 9)]
    assert decide([task], [make.node("n1"), make.node("n2")], busy)[0].node_id == "n2"
    assert decide([task], [make.node("n1")], [])[0].node_id == "n1", "the node was removed, and the volumes with it"


def test_a_task_waits_for_its_node_or_goes_elsewhere() -> None:
    nodes = [make.node("n1"), make.node("n2", state=NodeState.DOWN)]
    (waits,) = decide([successor(service("stay"), ended(service("stay"), "n2"))], nodes, [])
    assert waits.node_id == ""
    assert waits.reason == (
        "no suitable node (1 node not available for new tasks): "
        "the label shoal.volumes=stay keeps the task on node host-n2, which has its volume data"
    )
    assert decide([successor(service("prefer"), ended(service("prefer"), "n2"))], nodes, [])[0].node_id == "n1"


def test_a_task_that_never_ran_leaves_no_volumes() -> None:
    of = service("stay")
    assert successor(of, ended(of, "n1", ran=False)).home == ""
    assert successor(of, ended(of, "n1", ran=False, home="n2")).home == "n2"
    assert successor(make.service(), ended(make.service(), "n1")).home == ""


def test_tasks_with_their_data_are_not_moved_to_even_out_a_swarm() -> None:
    nodes = {node.id: node for node in (make.node("n1"), make.node("n2"))}
    free = make.service(3)
    for of, moves in ((free, True), (replace(free, spec=replace(free.spec, labels=STAYS)), False)):
        tasks = [make.task(of, slot, on="n1") for slot in (1, 2, 3)]
        assert (next_move(of, tasks, nodes, 10**15) is not None) is moves
        assert why_blocked(of, tasks, nodes, 10**15) == ""


def test_an_unknown_volume_policy_is_refused() -> None:
    with pytest.raises(InvalidArgument, match=r"label shoal\.volumes: 'here' is not stay, prefer, move or replicated"):
        service_spec(service("here").spec)
