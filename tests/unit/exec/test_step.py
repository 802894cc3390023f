"""`next_step` over every desired state x status x container phase, and the runs that tasks really make."""

from itertools import product

import msgspec
import pytest
from msgspec.structs import replace

from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import ContainerSpec, PortConfig, TaskSpec
from worker.exec.step import Action, Observation, Phase, failure_status, next_step, stop_grace_ns

S = TaskState
NOW = 1_000
DESIRED = [S.READY, S.RUNNING, S.SHUTDOWN, S.REMOVE]


def task(desired: TaskState) -> Task:
    return Task(id="t1", service_name="web", slot=1, desired_state=desired)


def status(state: TaskState) -> TaskStatus:
    return TaskStatus(state=state, message="before", container_id="c1" if state >= S.READY else "")


def seen(phase: Phase, exit_code: int = 0, error: str = "") -> Observation:
    container = "" if phase is Phase.ABSENT else "c1"
    return Observation(phase, container, 42 if phase is Phase.RUNNING else 0, exit_code, error)


def brief(desired: TaskState, state: TaskState, observed: Observation) -> tuple[TaskState | None, Action | None]:
    result = next_step(task(desired), status(state), observed, NOW)
    return (result.status.state if result.status else None), result.action


A, C, R, E = Phase.ABSENT, Phase.CREATED, Phase.RUNNING, Phase.EXITED
HEADED = {  # (state, phase) -> what happens while the task is wanted running
    (S.ASSIGNED, A): S.ACCEPTED, (S.ASSIGNED, C): S.ACCEPTED, (S.ASSIGNED, R): S.ACCEPTED, (S.ASSIGNED, E): S.ACCEPTED,
    (S.ACCEPTED, A): S.PREPARING, (S.ACCEPTED, C): S.PREPARING, (S.ACCEPTED, R): S.PREPARING,
    (S.ACCEPTED, E): S.PREPARING,
    (S.PREPARING, A): Action.PREPARE, (S.PREPARING, C): S.READY, (S.PREPARING, R): S.READY, (S.PREPARING, E): S.READY,
    (S.READY, A): S.REJECTED, (S.READY, C): S.STARTING, (S.READY, R): S.STARTING, (S.READY, E): S.STARTING,
    (S.STARTING, A): S.FAILED, (S.STARTING, C): Action.START, (S.STARTING, R): S.RUNNING, (S.STARTING, E): S.COMPLETE,
    (S.RUNNING, A): S.FAILED, (S.RUNNING, C): S.FAILED, (S.RUNNING, R): Action.WAIT, (S.RUNNING, E): S.COMPLETE,
}  # fmt: skip
LIVE = [S.ASSIGNED, S.ACCEPTED, S.PREPARING, S.READY, S.STARTING, S.RUNNING]
ENDED = [S.COMPLETE, S.SHUTDOWN, S.FAILED, S.REJECTED, S.ORPHANED]


@pytest.mark.parametrize(("state", "phase"), list(product(LIVE, Phase)))
def test_steps_for_the_desired_state_running(state: TaskState, phase: Phase) -> None:
    expected = HEADED[state, phase]
    assert expected in brief(S.RUNNING, state, seen(phase))


@pytest.mark.parametrize(("state", "phase"), list(product(LIVE, Phase)))
def test_the_desired_state_ready_has_the_same_steps_but_waits_before_the_start(state: TaskState, phase: Phase) -> None:
    if state is S.READY and phase is not A:
        assert brief(S.READY, state, seen(phase)) == (None, Action.IDLE)
    else:
        assert brief(S.READY, state, seen(phase)) == brief(S.RUNNING, state, seen(phase))


@pytest.mark.parametrize(("desired", "state", "phase"), list(product([S.SHUTDOWN, S.REMOVE], LIVE, Phase)))
def test_steps_that_shut_down_a_live_task(desired: TaskState, state: TaskState, phase: Phase) -> None:
    expected = (None, Action.STOP) if phase is R else (S.SHUTDOWN, None)
    if desired is S.REMOVE and phase not in (R, A):
        expected = (None, Action.REMOVE)
    assert brief(desired, state, seen(phase)) == expected


def test_a_removed_task_ends_after_its_container_and_keeps_its_exit_code() -> None:
    removed, killed = task(S.REMOVE), seen(E, 137)
    noted = next_step(removed, status(S.RUNNING), killed, NOW).status
    assert next_step(removed, noted, killed, NOW).action is Action.REMOVE
    ended = next_step(removed, noted, seen(A), NOW).status
    assert (noted.state, ended.state, ended.exit_code) == (S.RUNNING, S.SHUTDOWN, 137)


@pytest.mark.parametrize(("desired", "state", "phase"), list(product(DESIRED, ENDED, Phase)))
def test_a_terminal_task_stays_terminal(desired: TaskState, state: TaskState, phase: Phase) -> None:
    if phase is R:
        expected = Action.STOP
    elif desired < S.REMOVE:
        expected = Action.IDLE
    else:
        expected = Action.DONE if phase is A else Action.REMOVE
    assert brief(desired, state, seen(phase)) == (None, expected)


@pytest.mark.parametrize(("desired", "state", "phase"), list(product(DESIRED, S, Phase)))
def test_a_step_has_one_action_and_never_lowers_the_state(desired: TaskState, state: TaskState, phase: Phase) -> None:
    result = next_step(task(desired), status(state), seen(phase, exit_code=3), NOW)
    assert (result.status is None) != (result.action is None)
    notes_exit_code = desired is S.REMOVE and phase is E
    if result.status is not None and notes_exit_code:
        assert result.status.state == state
    elif result.status is not None:
        assert result.status.state > state
        assert result.status.timestamp == NOW
        assert result.status.message


def test_exit_codes_decide_between_complete_and_failed() -> None:
    done = next_step(task(S.RUNNING), status(S.RUNNING), seen(E, 0), NOW).status
    assert done is not None
    assert (done.state, done.message, done.exit_code, done.err) == (S.COMPLETE, "finished", 0, "")
    started = TaskStatus(state=S.RUNNING, message="started", container_id="c1", pid=42)
    bad = next_step(task(S.RUNNING), started, seen(E, 1), NOW).status
    assert bad is not None
    assert (bad.state, bad.message, bad.exit_code, bad.err) == (S.FAILED, "started", 1, "task: non-zero exit (1)")
    assert (bad.pid, bad.container_id) == (0, "c1")
    oom = next_step(task(S.RUNNING), started, seen(E, 137, "OOM killed"), NOW).status
    assert oom is not None
    assert oom.err == "task: non-zero exit (137): OOM killed"


def test_a_stopped_task_is_shutdown_whatever_its_exit_code() -> None:
    ended = next_step(task(S.SHUTDOWN), status(S.RUNNING), seen(E, 143), NOW).status
    assert ended is not None
    assert (ended.state, ended.exit_code, ended.err) == (S.SHUTDOWN, 143, "")


@pytest.mark.parametrize("state", LIVE)
def test_an_error_rejects_a_task_before_its_start_and_fails_it_afterwards(state: TaskState) -> None:
    before = TaskStatus(state=state, message="preparing")
    after = failure_status(before, "No such image: nope:latest", NOW)
    assert after.state is (S.FAILED if state >= S.STARTING else S.REJECTED)
    assert (after.message, after.err, after.timestamp) == ("preparing", "No such image: nope:latest", NOW)


def test_the_running_status_names_the_process() -> None:
    result = next_step(task(S.RUNNING), status(S.STARTING), seen(R), NOW).status
    assert result is not None
    assert (result.pid, result.container_id, result.message) == (42, "c1", "started")


def test_the_grace_period_is_the_specs_or_ten_seconds() -> None:
    assert stop_grace_ns(task(S.RUNNING)) == 10_000_000_000
    spec = TaskSpec(container_spec=ContainerSpec(stop_grace_period=0))
    assert stop_grace_ns(replace(task(S.RUNNING), spec=spec)) == 0


def test_ports_of_the_host_are_reported_while_the_container_runs() -> None:
    port = PortConfig(target_port=80, published_port=32801, publish_mode="host")
    running = next_step(
        task(S.RUNNING), status(S.STARTING), msgspec.structs.replace(seen(R), ports=(port,)), NOW
    ).status
    assert running is not None
    assert running.ports == [port]
    for over in (seen(E), seen(E, exit_code=1), seen(A)):
        ended = next_step(task(S.RUNNING), running, over, NOW).status
        assert ended is not None
        assert ended.ports == []


@pytest.mark.parametrize("exit_code", [0, 3])
def test_the_final_status_has_the_start_time(exit_code: int) -> None:
    running = next_step(task(S.RUNNING), status(S.STARTING), seen(Phase.RUNNING), 10).status
    assert running is not None
    ended = next_step(task(S.RUNNING), running, seen(Phase.EXITED, exit_code), 70).status
    assert ended is not None
    assert (ended.ran_at, ended.timestamp) == (10, 70)


def test_a_running_task_reports_its_anonymous_volumes_once_and_changes_nothing_else() -> None:
    before, observed = status(S.RUNNING), replace(seen(R), anonymous_volumes=("/data",))
    after = replace(before, anonymous_volumes=["/data"])
    assert next_step(task(S.RUNNING), before, observed, NOW).status == after
    assert next_step(task(S.RUNNING), after, observed, NOW).action is Action.WAIT
