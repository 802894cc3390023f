"""What a service's inspection says of tasks that don't run."""

import msgspec

from api.types.objects import Task, TaskState
from base.clock import NS
from manager.controlapi.pendingreasons import list_waiting_tasks
from tests.unit.manager import make


def saying(err: str, task: Task) -> Task:
    return msgspec.structs.replace(task, status=msgspec.structs.replace(task.status, err=err))


def test_each_task_that_waits_says_why_and_since_when() -> None:
    service = make.service(replicas=5)
    runs = make.task(service, 1, on="n1")
    nowhere = saying("no suitable node (x on 2 nodes)", make.task(service, 2, state=TaskState.PENDING, on="", at=5))
    failed = saying("task: non-zero exit (1)", make.task(service, 3, state=TaskState.FAILED, on="n1", at=7))
    again = make.task(service, 3, state=TaskState.ASSIGNED, on="n1", at=8)
    pulls = make.task(service, 4, state=TaskState.PREPARING, on="n2", at=9)
    found = list_waiting_tasks([runs, nowhere, failed, again, pulls])
    assert [(waiting_task.slot, waiting_task.reason) for waiting_task in found] == [
        (2, "no suitable node (x on 2 nodes)"),
        (3, "the previous task ended: task: non-zero exit (1); waiting for its node to accept it"),
        (4, "pulling the image or creating the container"),
    ]
    assert found[1].since == failed.status.timestamp, "since the previous task ended"
    assert "shoal logs" in found[1].hint, "what helped the one before it helps it, too"


def test_a_task_that_is_started_no_more_says_so() -> None:
    service = make.service(replicas=4)

    def ended(slot: int, state: TaskState, desired: TaskState) -> Task:
        return saying("task: non-zero exit (1)", make.task(service, slot, state=state, desired=desired, at=5))

    failed = ended(1, TaskState.FAILED, TaskState.SHUTDOWN)
    done = ended(2, TaskState.COMPLETE, TaskState.SHUTDOWN)
    scaled_away = ended(3, TaskState.FAILED, TaskState.REMOVE)
    (only,) = list_waiting_tasks([failed, done, scaled_away])
    assert (only.task_id, only.reason) == (
        failed.id,
        "its restart policy allows no further restart: task: non-zero exit (1)",
    )
    assert "docker service update --force" in only.hint


def test_a_task_that_fails_repeatedly_is_counted_from_its_first_failure() -> None:
    service = make.service()
    failed = saying(
        "task: non-zero exit (3)", make.task(service, 1, state=TaskState.FAILED, on="n1", at=1_300, created=9)
    )
    again = make.task(service, 1, state=TaskState.READY, on="n1", at=1_301, created=1_300)
    again = msgspec.structs.replace(again, failures=14, failing_since=100 * NS)
    (found,) = list_waiting_tasks([failed, again])
    assert found.reason == "task: non-zero exit (3); restarted 14 times in 20 min"
    assert found.since == 100 * NS


def test_an_old_failure_is_not_reported_as_the_reason() -> None:
    service = make.service()
    old = saying("unhealthy container", make.task(service, state=TaskState.FAILED, desired=TaskState.SHUTDOWN, at=5))
    on_dead_node = make.task(service, desired=TaskState.SHUTDOWN, at=6)
    new = make.task(service, state=TaskState.PENDING, on="", created=600)
    (found,) = list_waiting_tasks([old, on_dead_node, new])
    assert (found.reason, found.since, found.hint) == ("waiting to be scheduled", 600 * NS, "")


def test_the_hint_to_restart_keeps_a_task_with_its_local_volume() -> None:
    service = make.service(task=make.template(driver="local"))
    (found,) = list_waiting_tasks([make.task(service, state=TaskState.FAILED, desired=TaskState.SHUTDOWN)])
    assert "--force --label-add shoal.volumes=stay web" in found.hint
