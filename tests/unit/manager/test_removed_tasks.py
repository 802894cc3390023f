"""What `docker stack rm --detach=false` sees while it waits."""

import pytest
from msgspec.structs import replace

from api.types.objects import NodeState, NodeStatus, TaskState
from manager.controlapi.lookup import list_tasks
from tests.unit.manager import make
from tests.unit.manager.test_site import view_of

SERVICE, NODE = make.service(3), make.node("n1")
OF_STACK = {"label": ["stack=s"]}


def task(slot, state):
    return replace(make.task(SERVICE, slot, state=state, on="n1"), labels={"stack": "s"})


@pytest.mark.parametrize("state", [TaskState.SHUTDOWN, TaskState.FAILED, TaskState.ORPHANED])
def test_a_removed_service_has_only_the_tasks_that_have_not_ended(state):
    tasks = [task(1, TaskState.RUNNING), task(2, state)]
    assert [found.slot for found in list_tasks(view_of(NODE, *tasks), OF_STACK)] == [1]
    assert len(list_tasks(view_of(NODE, SERVICE, *tasks), OF_STACK)) == 2


def test_the_list_of_a_removed_stack_does_not_wait_for_a_node_that_is_down():
    view = view_of(replace(NODE, status=NodeStatus(state=NodeState.DOWN)), task(1, TaskState.RUNNING))
    assert list_tasks(view, OF_STACK) == []
    assert len(list_tasks(view, {})) == 1, "it may still write"
