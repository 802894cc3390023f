"""Updates and rollbacks: how far, how fast, and what a failure does."""

import msgspec
import pytest

from api.types.objects import Endpoint, NodeState, Service, Task, TaskState, TaskStatus, UpdateStatus
from api.types.swarm import EndpointSpec, PortConfig, RestartPolicy, UpdateConfig
from base.clock import NS
from manager.orchestrator.slots import with_desired_state
from manager.spec import updatestatus
from tests.support.orchestrator import S, plan, replaced_slots, summary
from tests.unit.manager import make


def updated(replicas: int, config: UpdateConfig | None, **more: object) -> tuple[Service, list[Task]]:
    """A service whose template has changed, with its tasks of the old one."""
    old = make.service(replicas)
    tasks = [make.task(old, slot) for slot in range(1, replicas + 1)]
    return make.service(replicas, task=make.template("busybox:2"), update=config, version=2, **more), tasks  # type: ignore[arg-type]


@pytest.mark.promise("services.create.b16", "services.update.b17")
@pytest.mark.parametrize(("parallelism", "slots"), [(1, [1]), (2, [1, 2]), (0, [1, 2, 3, 4])])
def test_parallelism_limits_concurrent_replacements(parallelism: int, slots: list[int]) -> None:
    service, tasks = updated(4, UpdateConfig(parallelism=parallelism))
    found = plan(service, tasks)
    assert replaced_slots(found) == slots
    assert found.service is not None
    assert found.service.update_status == UpdateStatus(
        state="updating", started_at=10_000 * NS, message="update in progress"
    )
    assert found.groups[0][0].desired_state is S.SHUTDOWN
    assert found.groups[0][1].desired_state is S.READY


def test_the_next_slot_waits_for_the_last_one_and_the_delay() -> None:
    updating = UpdateStatus(state="updating", started_at=100 * NS)
    service, (first, second) = updated(2, UpdateConfig(parallelism=1, delay=10 * NS), update_status=updating)
    ended = msgspec.structs.replace(
        first, desired_state=S.SHUTDOWN, status=msgspec.structs.replace(first.status, state=S.SHUTDOWN)
    )
    starting = make.task(service, 1, state=S.STARTING, created=101)
    assert plan(service, [ended, starting, second]).groups == []
    running = msgspec.structs.replace(
        starting, status=msgspec.structs.replace(starting.status, state=S.RUNNING),
        meta=msgspec.structs.replace(starting.meta, updated_at=200 * NS),
    )  # fmt: skip
    early = plan(service, [ended, running, second], now=209)
    assert (early.groups, early.wake_at) == ([], 210 * NS)
    assert replaced_slots(plan(service, [ended, running, second], now=210)) == [2]


def test_a_slot_that_is_starting_is_updated_first() -> None:
    """A second update comes during the first: no more slots than before may be empty."""
    service, (first, second) = updated(2, UpdateConfig(parallelism=1))
    starting = msgspec.structs.replace(second, status=msgspec.structs.replace(second.status, state=S.STARTING))
    assert replaced_slots(plan(service, [first, starting])) == [2]


def test_an_update_completes_when_all_run() -> None:
    updating = UpdateStatus(state="updating", started_at=0)
    service = make.service(2, version=2, update_status=updating)
    found = plan(service, [make.task(service, 1), make.task(service, 2)])
    assert found.service is not None
    assert found.service.update_status is not None
    assert (found.service.update_status.state, found.service.update_status.completed_at) == ("completed", 10_000 * NS)
    assert plan(found.service, [make.task(service, 1), make.task(service, 2)]).service is None


@pytest.mark.promise("services.create.b17")
@pytest.mark.parametrize(("action", "state"), [("pause", "paused"), ("continue", "updating")])
def test_the_failure_action_decides_whether_an_update_pauses(action: str, state: str) -> None:
    updating = UpdateStatus(state="updating", started_at=1 * NS, message="update in progress")
    config = UpdateConfig(parallelism=1, failure_action=action)
    service, tasks = updated(2, config, update_status=updating)
    failed = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN, created=50)
    retry = make.task(service, 1, created=60)
    ended = msgspec.structs.replace(
        tasks[0], desired_state=S.SHUTDOWN, status=msgspec.structs.replace(tasks[0].status, state=S.SHUTDOWN)
    )
    found = plan(service, [ended, failed, retry, tasks[1]])
    status = (found.service or service).update_status
    assert status is not None
    assert status.state == state
    if state == "paused":
        assert failed.id in status.message
    assert replaced_slots(found) == ([] if state == "paused" else [2])


def test_an_update_that_goes_on_does_not_wait_for_a_slot_that_keeps_failing() -> None:
    updating = UpdateStatus(state="updating", started_at=1 * NS, message="update in progress")
    config = UpdateConfig(parallelism=1, delay=10 * NS, failure_action="continue")
    service, tasks = updated(2, config, update_status=updating)
    ended = msgspec.structs.replace(
        tasks[0], desired_state=S.SHUTDOWN, status=msgspec.structs.replace(tasks[0].status, state=S.SHUTDOWN)
    )
    failed = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN, created=50, at=60)
    held = make.task(service, 1, state=S.READY, desired=S.READY, created=61)
    assert replaced_slots(plan(service, [ended, failed, held, tasks[1]], now=69)) == []
    assert replaced_slots(plan(service, [ended, failed, held, tasks[1]], now=70)) == [2]


def test_a_paused_update_stays_so_until_the_spec_changes() -> None:
    service, tasks = updated(2, UpdateConfig(parallelism=1), update_status=UpdateStatus(state="paused"))
    assert plan(service, tasks).groups == []


def test_a_new_placement_replaces_no_task_that_meets_it() -> None:
    old = make.service(3)
    tasks = [make.task(old, 1, on="n1"), make.task(old, 2, on="n2"), make.task(old, 3, on="", state=S.PENDING)]
    service = make.service(3, task=make.template(constraints=["node.id == n1"]), version=2)
    found = plan(service, tasks)
    assert summary(found) == [[(tasks[0].id, 1, "running")], [(tasks[1].id, 2, "shutdown"), ("new", 2, "ready")]]
    assert found.groups[0][0].spec == service.spec.task_template, "the new constraints count when the node changes"
    other = make.service(3, task=make.template("busybox:2", constraints=["node.id == n1"]), version=2)
    assert replaced_slots(plan(other, tasks)) == [1], "another image needs a new task"


def test_going_back_to_the_old_spec_replaces_nothing() -> None:
    old = make.service(1)
    service = make.service(1, version=5)
    assert plan(service, [make.task(old, 1)]).groups == []


def running(task: Task, at: float) -> Task:
    """The task, running since then."""
    return msgspec.structs.replace(
        task, status=msgspec.structs.replace(task.status, state=S.RUNNING),
        meta=msgspec.structs.replace(task.meta, updated_at=int(at * NS)),
    )  # fmt: skip


START_FIRST = UpdateConfig(parallelism=1, order="start-first")


def test_start_first_keeps_the_old_task_until_the_new_one_has_proven_itself() -> None:
    """It has run for as long as a failure counts against the update. Other tasks need not wait for that."""
    service, tasks = updated(2, START_FIRST)
    begun = plan(service, tasks)
    assert summary(begun) == [[("new", 1, "running")]], "at once, and nothing is stopped"
    assert begun.service is not None
    new = msgspec.structs.replace(
        begun.groups[0][0], node_id="n2", status=msgspec.structs.replace(tasks[0].status, state=S.STARTING),
        meta=msgspec.structs.replace(tasks[0].meta, created_at=10_001 * NS),
    )  # fmt: skip
    assert plan(begun.service, [*tasks, new]).groups == []
    found = plan(begun.service, [*tasks, running(new, 10_002)], now=10_003)
    assert summary(found) == [[("new", 2, "running")]]
    later = plan(begun.service, [*tasks, running(new, 10_002)], now=10_007)
    assert summary(later) == [[(tasks[0].id, 1, "shutdown")], [("new", 2, "running")]]


def test_start_first_is_over_when_the_old_task_stops() -> None:
    quick = msgspec.structs.replace(START_FIRST, monitor=NS // 10)
    service, (old,) = updated(1, quick, update_status=UpdateStatus(state="updating", started_at=1 * NS))
    new = running(make.task(service, 1, created=9_999), 10_000)
    early = plan(service, [old, new], now=10_000.9)
    assert (early.groups, early.service, early.wake_at) == ([], None, 10_001 * NS)
    late = plan(service, [old, new], now=10_001)
    assert summary(late) == [[(old.id, 1, "shutdown")]]
    assert late.service is not None
    assert late.service.update_status is not None
    assert late.service.update_status.state == "completed"


def test_start_first_never_stops_a_serving_task_for_a_failing_one() -> None:
    status = UpdateStatus(state="updating", started_at=1 * NS)
    service, (old,) = updated(1, START_FIRST, update_status=status)
    failed = make.task(service, 1, state=S.FAILED, created=20_000, at=20_001)
    paused = plan(service, [old, failed], now=20_002)
    assert paused.service is not None
    assert paused.service.update_status is not None
    assert paused.service.update_status.state == "paused"
    assert old.id not in [put.id for group in paused.groups for put in group]


@pytest.mark.parametrize("state", [S.REJECTED, S.FAILED, S.RUNNING])
@pytest.mark.parametrize("action", ["rollback", "pause"])
def test_a_failed_start_first_leaves_the_old_tasks_alone(action: str, state: TaskState) -> None:
    """Also the old task of a slot whose new task (in `state`) runs only since a moment, or not yet."""
    before = make.service(2)
    config = UpdateConfig(parallelism=2, order="start-first", failure_action=action)
    service, old = updated(2, config, update_status=UpdateStatus(state="updating", started_at=1 * NS))
    service = msgspec.structs.replace(service, previous_spec=before.spec)
    new = [make.task(service, slot, state=S.STARTING, created=9_990, updated=9_999.5) for slot in (1, 2)]
    new[0] = msgspec.structs.replace(new[0], status=TaskStatus(state=S.REJECTED, timestamp=9_999 * NS))
    new[1] = msgspec.structs.replace(new[1], status=TaskStatus(state=state, timestamp=9_999 * NS))
    tasks = {task.id: task for task in (*old, *new)}
    version = service.spec_version
    for now in range(10_000, 10_030):
        found = plan(service, list(tasks.values()), now=now)
        tasks |= {put.id: put for group in found.groups for put in group}
        if found.service is not None:
            version += found.service.spec != service.spec
            service = msgspec.structs.replace(found.service, spec_version=version)
    assert service.update_status is not None
    assert service.update_status.state == {"rollback": "rollback_completed", "pause": "paused"}[action]
    assert [task.id for task in tasks.values() if task.desired_state <= S.RUNNING] == [task.id for task in old]
    assert len(tasks) == 4, "nothing was tried again"


def test_a_paused_start_first_is_tried_again_by_the_next_update() -> None:
    service, (old,) = updated(1, START_FIRST)
    failed = make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN, created=9_000)
    again = msgspec.structs.replace(service, spec_version=3)
    assert summary(plan(again, [old, failed])) == [[("new", 1, "running")]]


def test_a_node_that_leaves_takes_the_old_task_also_from_start_first() -> None:
    service, (old,) = updated(1, START_FIRST)
    found = plan(service, [old], make.node("n1", state=NodeState.DOWN), make.node("n2"))
    assert summary(found)[0][0] == (old.id, 1, "shutdown")


@pytest.mark.promise("1.25/services.create.body.UpdateConfig.MaxFailureRatio")
@pytest.mark.parametrize(("ratio", "state"), [(0.0, "paused"), (0.2, "paused"), (0.25, "updating")])
def test_the_failure_ratio_limits_the_failed_slots(ratio: float, state: str) -> None:
    status = UpdateStatus(state="updating", started_at=1 * NS)
    service, tasks = updated(4, UpdateConfig(parallelism=1, max_failure_ratio=ratio), update_status=status)
    ended = [msgspec.structs.replace(tasks[0], desired_state=S.SHUTDOWN)]
    failed = [
        make.task(service, 1, state=S.FAILED, desired=S.SHUTDOWN, created=50, at=50 + number) for number in (1, 2)
    ]
    retry = make.task(service, 1, created=60)
    found = (plan(service, [*ended, *failed, retry, *tasks[1:]]).service or service).update_status
    assert found is not None
    assert found.state == state


@pytest.mark.promise("1.25/services.create.body.UpdateConfig.Monitor")
@pytest.mark.parametrize(("ran_at", "state"), [(0, "paused"), (97, "paused"), (94, "updating")])
def test_a_failure_after_its_tasks_monitor_does_not_count(ran_at: int, state: str) -> None:
    status = UpdateStatus(state="updating", started_at=1 * NS)
    service, tasks = updated(2, UpdateConfig(parallelism=1, monitor=5 * NS), update_status=status)
    failed = make.task(service, 1, state=S.FAILED, created=90)
    failed = msgspec.structs.replace(failed, status=TaskStatus(state=S.FAILED, timestamp=100 * NS, ran_at=ran_at * NS))
    found = (plan(service, [failed, tasks[1]]).service or service).update_status
    assert found is not None
    assert found.state == state


@pytest.mark.promise("1.25/services.create.body.UpdateConfig.Monitor")
def test_an_update_is_watched_after_its_last_task_runs() -> None:
    status = UpdateStatus(state="updating", started_at=0)
    service = make.service(1, version=2, update=UpdateConfig(parallelism=1, monitor=5 * NS), update_status=status)
    task = running(make.task(service, 1), 100)
    early = plan(service, [task], now=104)
    assert (early.service, early.wake_at) == (None, 105 * NS)
    late = plan(service, [task], now=105).service
    assert late is not None
    assert late.update_status is not None
    assert late.update_status.state == "completed"


def test_a_failure_brings_the_previous_spec_back() -> None:
    before = make.service(2)
    status = UpdateStatus(state="updating", started_at=1 * NS)
    config = UpdateConfig(parallelism=1, failure_action="rollback")
    service, tasks = updated(2, config, update_status=status, previous_spec=before.spec)
    failed = make.task(service, 1, state=S.FAILED, created=50, at=51)
    back = plan(service, [tasks[1], failed]).service
    assert back is not None
    assert back.update_status is not None
    assert (back.spec, back.previous_spec, back.update_status.state) == (before.spec, None, "rollback_started")
    assert failed.id in back.update_status.message
    back = msgspec.structs.replace(back, spec_version=3)
    retry = make.task(back, 1, created=10_001)
    assert plan(back, [tasks[1], retry], now=10_005).service is None, "it may still fail"
    over = plan(back, [tasks[1], retry], now=10_006).service
    assert over is not None
    assert over.update_status is not None
    assert (over.update_status.state, over.update_status.message) == ("rollback_completed", "rollback completed")
    twice = make.task(back, 1, state=S.FAILED, created=10_001, at=10_002)
    stuck = plan(back, [tasks[1], twice], now=10_003).service
    assert stuck is not None
    assert stuck.update_status is not None
    assert stuck.update_status.state == "rollback_paused", "there is no third spec to try"
    assert stuck.update_status.message.startswith("update paused due to failure or early termination of task ")


def test_a_slot_that_has_given_up_is_tried_again_with_other_ports() -> None:
    once = make.template(restart=RestartPolicy(condition="none"))
    old, port = make.service(task=once), PortConfig(target_port=80, published_port=8080)
    ended = msgspec.structs.replace(
        make.task(old, 1, state=S.COMPLETE), desired_state=S.SHUTDOWN, endpoint=Endpoint(), spec=once
    )
    service = make.service(task=once, version=2, endpoint=Endpoint())
    assert summary(plan(service, [ended])) == []
    published = msgspec.structs.replace(service.spec, endpoint_spec=EndpointSpec(ports=[port]))
    assert summary(plan(msgspec.structs.replace(service, spec=published), [ended])) == [[("new", 1, "running")]]


def test_a_rollback_of_ports_tries_a_slot_that_has_given_up_again() -> None:
    """The service's endpoint follows a moment later."""
    once = make.template(restart=RestartPolicy(condition="none"))
    endpoint = Endpoint(ports=[PortConfig(target_port=80, published_port=8080)])
    back = UpdateStatus(state=updatestatus.ROLLING_BACK, started_at=10 * NS)
    service = make.service(task=once, version=3, endpoint=endpoint, update_status=back)
    failed = make.task(service, 1, state=S.FAILED, created=5, version=2, spec=once)
    ended = msgspec.structs.replace(failed, desired_state=S.SHUTDOWN, endpoint=endpoint)
    found = plan(service, [ended], now=10)
    assert summary(found) == [[("new", 1, "running")]]
    assert found.service is None, "the rollback goes on"
    just_failed = msgspec.structs.replace(ended, desired_state=S.RUNNING)
    found = plan(service, [just_failed], now=10)
    assert (found.groups, found.service) == ([[with_desired_state(just_failed)]], None), "and then as above"


def test_scaling_is_no_update() -> None:
    service = make.service(2, version=1)
    assert plan(service, [make.task(service, 1)]).service is None


@pytest.mark.parametrize(("before", "state"), [(S.COMPLETE, "completed"), (S.SHUTDOWN, "rollback_started")])
def test_an_exit_with_0_fails_the_update_only_of_a_service_that_kept_running(before: TaskState, state: str) -> None:
    policy, config = RestartPolicy(condition="on-failure"), UpdateConfig(failure_action="rollback")
    old, updating = (
        make.service(task=make.template(restart=policy)),
        UpdateStatus(state="updating", started_at=100 * NS),
    )
    new = make.service(
        task=make.template("busybox:2", restart=policy), update=config, version=2, update_status=updating
    )
    new = msgspec.structs.replace(new, previous_spec=old.spec)
    tasks = [
        make.task(old, state=before, desired=S.SHUTDOWN, created=1),
        make.task(new, state=S.COMPLETE, desired=S.SHUTDOWN, created=101, at=102),
    ]
    assert plan(new, tasks).service.update_status.state == state


ALLOW = {"shoal.http.allow": "10.0.0.0/8"}


@pytest.mark.parametrize("change", [ALLOW, ALLOW | {"shoal.http.port": "81"}])
def test_a_failure_keeps_a_protection_that_was_added_during_the_update(change: dict[str, str]) -> None:
    route = {"shoal.http.host": "shop.test", "shoal.http.port": "80"}
    status = UpdateStatus(state="updating", started_at=1 * NS)
    service, tasks = updated(2, UpdateConfig(parallelism=1, failure_action="rollback"), update_status=status)
    previous = msgspec.structs.replace(service.spec, labels=route)
    present = msgspec.structs.replace(service.spec, labels=route | change)
    service = msgspec.structs.replace(service, spec=present, previous_spec=previous)
    failed = make.task(service, 1, state=S.FAILED, created=50, at=51)
    back = plan(service, [tasks[1], failed]).service
    assert (back.spec.labels, back.update_status.state) == (route | ALLOW, "rollback_started")
    # The rollback ends, and is not judged by the failure that began it.
    retry = msgspec.structs.replace(make.task(back, 1, created=10_001), labels=back.spec.labels)
    other = msgspec.structs.replace(make.task(back, 2, created=10_001), labels=back.spec.labels)
    failed = msgspec.structs.replace(failed, desired_state=S.SHUTDOWN)
    assert plan(back, [failed, retry, other], now=10_006).service.update_status.state == "rollback_completed"


def test_a_failure_counts_after_the_template_was_sent_again_in_another_form() -> None:
    status, config = UpdateStatus(state="updating", started_at=1 * NS), UpdateConfig(failure_action="rollback")
    service, tasks = updated(2, config, update_status=status, previous_spec=make.service(2).spec)
    failed = make.task(service, 1, state=S.FAILED, created=50, at=51)
    back = plan(msgspec.structs.replace(service, spec_version=3), [tasks[1], failed]).service
    assert back.update_status.state == "rollback_started"


@pytest.mark.parametrize(
    ("state", "early_s", "lived_s", "result"),
    [
        ("updating", 29, 12, "paused"),
        ("updating", 29, 35, "updating"),
        ("updating", 3600, 70, "updating"),
        ("rollback_started", 29, 12, "rollback_started"),
    ],
)
def test_an_early_health_check_does_not_shorten_the_watch(state: str, early_s: int, lived_s: int, result: str) -> None:
    status = UpdateStatus(state=state, started_at=1 * NS)
    service, tasks = updated(2, UpdateConfig(parallelism=1, monitor=5 * NS), update_status=status)
    ended = TaskStatus(state=S.FAILED, timestamp=(100 + lived_s) * NS, ran_at=100 * NS, early_ns=early_s * NS)
    failed = msgspec.structs.replace(make.task(service, 1, state=S.FAILED, created=90), status=ended)
    assert (plan(service, [failed, tasks[1]]).service or service).update_status.state == result


@pytest.mark.parametrize(("error", "result"), [("", "rollback_started"), ("no suitable node", "rollback_completed")])
def test_a_rollback_waits_for_an_earlier_task_that_is_about_to_start(error: str, result: str) -> None:
    service = make.service(1, update_status=UpdateStatus(state="rollback_started", started_at=100 * NS))
    pending = make.task(service, 1, state=S.PENDING, created=90)
    pending = msgspec.structs.replace(pending, status=msgspec.structs.replace(pending.status, err=error))
    assert (plan(service, [pending]).service or service).update_status.state == result
