"""Updates that try the new version on a few tasks first."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.objects import Service, Task, TaskState, UpdateStatus
from api.types.swarm import UpdateConfig
from manager.labels.canary import check_canary
from manager.migrations.canaries import migrate_service
from tests.support.orchestrator import plan, replaced_slots
from tests.unit.manager import make

BEGUN = 9_000


def updated(**labels: str) -> tuple[Service, list[Task]]:
    """A service of four whose image has changed, on trial with a task, and its tasks of the old image."""
    old = make.service(4)
    old = replace(old, spec=replace(old.spec, labels={"shoal.canary": "1"}))
    status = UpdateStatus(state="updating", started_at=BEGUN * 10**9, message="update in progress")
    config = UpdateConfig(parallelism=0, failure_action="pause")
    new = make.service(4, task=make.template("busybox:2"), version=2, update=config, update_status=status)
    named = {"shoal.canary": "1"} | {name.replace("_", "."): value for name, value in labels.items()}
    new = replace(new, spec=replace(new.spec, labels=named), previous_spec=old.spec)
    tasks = [make.task(old, slot) for slot in (1, 2, 3, 4)]
    return migrate_service(new, tasks), tasks


def on_trial(service: Service, *, state: TaskState = TaskState.RUNNING, at: float = 9_010) -> Task:
    task = make.task(service, 1, state=state, created=BEGUN + 5, updated=BEGUN + 10, at=at)
    return replace(task, status=replace(task.status, ran_at=(BEGUN + 6) * 10**9, err="exit"))


def test_an_update_stops_after_the_canary_until_it_is_promoted() -> None:
    service, tasks = updated()
    assert replaced_slots(plan(service, tasks)) == [1]
    held = plan(service, [on_trial(service), *tasks[1:]])
    assert replaced_slots(held) == []
    assert held.service is not None
    assert held.service.update_status is not None
    assert held.service.update_status.message.startswith("canary: 1 of 4 tasks are new")
    promoted, _ = updated(shoal_promote="yes")
    assert replaced_slots(plan(promoted, [on_trial(promoted), *tasks[1:]])) == [2, 3, 4]


def test_an_update_of_no_more_tasks_than_the_canary_completes() -> None:
    service, _ = updated()
    assert service.previous_spec is not None
    spec, previous = (
        replace(service_spec, mode=make.service(1).spec.mode) for service_spec in (service.spec, service.previous_spec)
    )
    tasks = [on_trial(service)]
    found = plan(migrate_service(replace(service, spec=spec, previous_spec=previous, canary=None), tasks), tasks)
    assert found.service is not None
    assert found.service.update_status is not None
    assert found.service.update_status.state == "completed"


def test_a_canary_that_fails_brings_the_old_version_back_however_late() -> None:
    service, tasks = updated()
    failed = on_trial(service, state=TaskState.FAILED, at=9_900)
    found = plan(service, [failed, *tasks[1:]])
    assert found.service is not None
    assert found.service.update_status is not None
    assert found.service.update_status.state == "rollback_started"
    assert found.service.spec.task_template.container_spec.image == "busybox"


@pytest.mark.parametrize("text", ["0", "10%", ""])
def test_a_wrong_number_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="not a number of tasks"):
        check_canary({"shoal.canary": text})
