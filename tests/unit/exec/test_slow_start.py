"""Which failed health checks end a task that has not been healthy yet."""

import math

import pytest
from msgspec.structs import replace

from api.rules.wording.descriptions import hide_quotation
from api.rules.wording.taskerrors import UNHEALTHY_CONTAINER
from api.types.labels import DEPLOYED_BY, STACK_LABEL
from api.types.objects import Task, TaskState, TaskStatus
from api.types.readiness import StartChecks
from base.clock import NS
from manager.controlapi.pendingreasons import with_check_output
from worker.exec.slowstart import NO_PORT, NOT_HEALTHY, FailedChecks
from worker.exec.step import HEALTHY, STARTING, UNHEALTHY, Observation, Phase, needs_listeners, next_step

INTERVAL_S = 5
RETRIES = 3
NEVER = math.inf


def make_task(start_checks):
    return Task(id="t1", labels={STACK_LABEL: "shop"}, start_checks=start_checks)


def play_start(task, *, listens_s=NEVER, healthy_s=NEVER, exit_code=1, output="no response", exposes_port=False):
    """Returns each new status with its second, until the task runs or fails."""
    status, changes = TaskStatus(state=TaskState.STARTING), []
    for second in range(600):
        streak = 0 if second >= healthy_s else second // INTERVAL_S
        health = HEALTHY if second >= healthy_s else UNHEALTHY if streak >= RETRIES else STARTING
        checks = FailedChecks(streak, RETRIES, exit_code, output) if streak else FailedChecks()
        seen = Observation(Phase.RUNNING, "c1", health=health, failed_checks=checks, exposes_port=exposes_port)
        if needs_listeners(task, status, seen):
            seen = replace(seen, listens=second >= listens_s)
        if (changed := next_step(task, status, seen, second * NS).status) is not None:
            status = changed
            changes.append((second, status))
        if status.state is not TaskState.STARTING:
            break
    return changes


@pytest.mark.parametrize(
    ("start_checks", "listens_s", "failed_s"),
    [
        (StartChecks.ALWAYS, NEVER, 15),
        (StartChecks.ONCE_LISTENING, 1, 15),
        (StartChecks.ONCE_LISTENING, 12, 25),
        (StartChecks.ONCE_LISTENING, 181, 195),
    ],
)
def test_failed_checks_count_from_the_moment_at_which_the_program_listens(start_checks, listens_s, failed_s):
    second, status = play_start(make_task(start_checks), listens_s=listens_s)[-1]
    assert status.err == UNHEALTHY_CONTAINER
    assert status.check_output == "no response"
    assert second == failed_s


@pytest.mark.parametrize(
    ("start_checks", "listens_s", "text"),
    [(StartChecks.ONCE_LISTENING, 395, NO_PORT), (StartChecks.NEVER, 1, NOT_HEALTHY)],
)
def test_a_slow_start_is_reported_and_finishes(start_checks, listens_s, text):
    changes = play_start(make_task(start_checks), listens_s=listens_s, healthy_s=400)
    assert text in [status.err for _, status in changes]
    assert hide_quotation(text) == text, "alerts and readers get all of it"
    assert len(changes) <= 5, "each status is a write to the Raft log"
    second, running = changes[-1]
    assert second == 400
    assert running.state is TaskState.RUNNING
    assert running.listens
    assert not running.err


@pytest.mark.parametrize(("exposes_port", "state"), [(True, TaskState.RUNNING), (False, TaskState.FAILED)])
def test_the_image_tells_a_new_server_from_a_new_worker(exposes_port, state):
    changes = play_start(make_task(StartChecks.BY_IMAGE), listens_s=100, healthy_s=101, exposes_port=exposes_port)
    assert changes[-1][1].state is state


@pytest.mark.parametrize("start_checks", StartChecks)
@pytest.mark.parametrize(
    ("exit_code", "output"),
    [
        (127, "sh: curl: not found"),
        (-1, 'OCI runtime exec failed: exec: "curl": executable file not found in $PATH: unknown'),
        (-1, 'OCI runtime exec failed: exec: "/bin/curl": no such file or directory: unknown'),
        (-1, 'OCI runtime exec failed: exec: "/check.sh": permission denied: unknown'),
    ],
)
def test_a_check_without_its_program_fails_as_early_as_in_a_swarm(start_checks, exit_code, output):
    second, status = play_start(make_task(start_checks), exit_code=exit_code, output=output)[-1]
    assert status.state is TaskState.FAILED
    assert second == RETRIES * INTERVAL_S


@pytest.mark.parametrize(
    ("exit_code", "output"),
    [(1, "plugin: executable file not found"), (-1, "Health check exceeded timeout (1s): no such file or directory")],
)
def test_health_check_output_alone_does_not_prove_a_missing_program(exit_code, output):
    assert not FailedChecks(exit_code=exit_code, output=output).cannot_run


def test_a_task_that_has_run_fails_when_it_turns_unhealthy():
    running = TaskStatus(state=TaskState.RUNNING, listens=True)
    seen = Observation(Phase.RUNNING, "c1", health=UNHEALTHY)
    assert next_step(make_task(StartChecks.NEVER), running, seen, 0).status.state is TaskState.FAILED


def test_a_healthy_task_of_an_earlier_release_reports_once_whether_it_listens():
    task, status = make_task(StartChecks.ALWAYS), TaskStatus(state=TaskState.RUNNING)
    seen = Observation(Phase.RUNNING, "c1", health=HEALTHY)
    assert needs_listeners(task, status, seen)
    status = next_step(task, status, replace(seen, listens=False), 0).status
    assert status.listens is False
    assert not needs_listeners(task, status, seen)


def test_a_port_that_opens_after_the_check_has_passed_is_reported():
    task = Task(id="t1", labels={STACK_LABEL: "shop", DEPLOYED_BY: "shoal"})
    status = TaskStatus(state=TaskState.RUNNING, listens=False)
    seen = Observation(Phase.RUNNING, "c1", health=HEALTHY, listens=True)
    assert needs_listeners(task, status, seen)
    assert next_step(task, status, seen, 0).status.listens is True


def test_a_slow_server_without_a_check_does_not_count_as_a_worker():
    waited = TaskStatus(state=TaskState.STARTING, listens=False)
    running = next_step(make_task(StartChecks.ONCE_LISTENING), waited, Observation(Phase.RUNNING, "c1"), 0).status
    assert running.state is TaskState.RUNNING
    assert running.listens is None


def test_readers_do_not_get_the_output_of_a_check():
    _, status = play_start(make_task(StartChecks.ALWAYS), output="secret hunter2")[-1]
    assert "hunter2" in with_check_output(status)
    assert "hunter2" not in hide_quotation(with_check_output(status))
