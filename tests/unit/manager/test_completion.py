"""An exit with 0 is final only during the deployment that creates a service. simulation/system/completions.py has the
commands."""

from msgspec.structs import replace

from api.types.objects import Meta, Service, Task, TaskState, TaskStatus
from api.types.stacks import StackLock
from api.types.swarm import RestartPolicy, ServiceSpec, TaskSpec
from manager.orchestrator.completion import mark_completed
from manager.orchestrator.restart import should_restart

LOCK = StackLock(id="shop", token="t", since=100, may_complete=["seed"])
NEW = Service(id="1", meta=Meta(created_at=101), spec=ServiceSpec(name="seed"))
OLD = replace(NEW, meta=Meta(created_at=1))
EXITED = Task(
    id="new",
    meta=Meta(created_at=102),
    slot=1,
    spec=TaskSpec(restart_policy=RestartPolicy(condition="any")),
    status=TaskStatus(state=TaskState.COMPLETE),
)
EARLIER = replace(EXITED, id="earlier", meta=Meta(created_at=2), desired_state=TaskState.SHUTDOWN)


def test_a_new_service_that_exits_with_0_is_not_restarted():
    (task,) = mark_completed(NEW, [EXITED], LOCK)
    assert should_restart(EXITED, [EXITED])
    assert not should_restart(task, [task])
    assert not mark_completed(NEW, [task], LOCK)


def test_a_failure_a_stop_and_a_server_are():
    assert not mark_completed(NEW, [replace(EXITED, status=TaskStatus(state=TaskState.FAILED))], LOCK)
    assert not mark_completed(NEW, [replace(EXITED, desired_state=TaskState.SHUTDOWN)], LOCK)
    assert not mark_completed(NEW, [EXITED], replace(LOCK, may_complete=[]))
    assert not mark_completed(NEW, [EXITED], replace(LOCK, may_complete=None))


def test_in_a_later_deployment_only_the_new_task_of_a_completed_service_completes():
    completed = replace(EARLIER, has_completed=True)
    assert mark_completed(OLD, [completed, EXITED], LOCK)
    assert mark_completed(OLD, [completed, EXITED], replace(LOCK, may_complete=None))
    assert not mark_completed(OLD, [EARLIER, EXITED], LOCK)
    assert not mark_completed(OLD, [completed, replace(EXITED, meta=Meta(created_at=50))], LOCK)
