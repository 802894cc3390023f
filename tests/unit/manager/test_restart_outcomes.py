"""What restarts in place mean for deployments, versions and problems."""

from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from api.rules.rollout.judge import judge
from api.server.convert.swarm import task_view
from api.types.labels import DEPLOYED_BY
from api.types.objects import LocalRestart, UpdateStatus
from api.types.progress import Phase, ProgressRequest
from api.types.swarm import UpdateConfig
from base.clock import NS
from manager.orchestrator.loop import Orchestrator
from manager.orchestrator.plan import plan_service
from manager.overview.status import report
from manager.problems.rules import check_service, is_sound
from manager.startup.versions import has_task_served
from tests.unit.manager import make
from tests.unit.manager.test_local_restarts import view_of

ERROR = "task: non-zero exit (3)"
START = 9002


def deployed(count, failure_action=""):
    """A service, and its task that has crashed `count` times, each after 1 s. With `failure_action`, in an update."""
    config = UpdateConfig(failure_action=failure_action or "pause", monitor=5 * NS, parallelism=1)
    service = make.service(task=make.template("v2"), update=config, version=2)
    service = replace(service, spec=replace(service.spec, labels={DEPLOYED_BY: "shoal"}))
    if failure_action:
        previous = replace(service.spec, task_template=make.template("v1"))
        status = UpdateStatus(state="updating", started_at=9000 * NS)
        service = replace(service, update_status=status, previous_spec=previous)
    restarts = [
        LocalRestart(
            number=n + 1,
            ended_at=(START + 6 * n + 1) * NS,
            after_ns=(6 * n + 1) * NS,
            started_at=(START + 6 * n + 6) * NS,
            exit_code=3,
            err=ERROR,
        )
        for n in range(count)
    ]
    task = make.task(service, created=9001, updated=START)
    status = replace(task.status, ran_at=START * NS, timestamp=START * NS, restarts=restarts, container_id="c")
    return service, replace(task, labels=service.spec.labels, status=status)


def view_with(service, task):
    return view_of(nodes=[make.node("n1")], services=[service], tasks=[task])


def planned(service, task):
    return plan_service(make.context(service, make.node("n1")), [task]).service or service


def progress_of(service, task, **change):
    service, shown = planned(service, task), task_view(task)
    request = ProgressRequest(template=msgspec.to_builtins(shown.spec), sent=True, **change)
    return judge(request, report(view_with(service, task), service, 10000 * NS), [shown])


@pytest.mark.parametrize(("action", "phase"), [("pause", Phase.FAILED), ("rollback", Phase.ROLLING_BACK)])
def test_a_restart_fails_an_update_with_its_exit_code(action, phase):
    progress = progress_of(*deployed(1, action))
    assert progress.phase is phase
    assert (progress.task.status.err, progress.task.status.container_status.exit_code) == (ERROR, 3)
    assert progress_of(*deployed(0, action)).phase in (Phase.READY, Phase.DONE)


def test_a_rollback_has_the_error_of_the_restart():
    assert planned(*deployed(1, "rollback")).update_status.failure == ERROR


def test_restarts_of_a_new_service_count_as_failed_tasks():
    assert [progress_of(*deployed(count)).phase for count in (0, 2, 3)] == [Phase.DONE, Phase.DONE, Phase.FAILED]
    service, task = deployed(3)
    assert progress_of(service, task, is_patient=True).phase is Phase.DONE
    assert progress_of(service, task, old_tasks=[task.id]).phase is Phase.DONE


def test_each_restart_begins_the_watch_again():
    service, task = deployed(0)
    tasks = [replace(task, status=deployed(count)[1].status) for count in (0, 1, 2, 2)]
    assert len({tuple(progress_of(service, task).fresh) for task in tasks}) == 3


def test_only_a_run_without_a_restart_has_served():
    service, task = deployed(9)
    assert not has_task_served(service, task, (START + 54 + 4) * NS)
    assert has_task_served(service, task, (START + 54 + 5) * NS)


@pytest.mark.parametrize(("count", "quiet_s", "loops"), [(9, 1, True), (9, 60, False), (1, 1, False)])
def test_repeated_restarts_are_a_crash_loop(count, quiet_s, loops):
    service, task = deployed(count)
    problems = list(check_service(view_with(service, task), service, (START + 6 * count + quiet_s) * NS))
    assert any("exits with code 3 after 1" in repr(problem) for problem in problems) is loops
    assert bool(problems) is loops


@pytest.mark.parametrize("count", [1, 2])
def test_a_loop_that_is_not_reported_yet_is_judged_again(count):
    service, task = deployed(count)
    assert is_sound(view_with(service, task), service, (START + 13) * NS) is (count == 1)


def test_an_update_waits_only_a_minute_for_a_node_to_confirm_its_tasks():
    service, task = deployed(0, "pause")
    view, orchestrator = view_with(service, task), Orchestrator(None, lambda node_id: False)

    def is_planned(second):
        batch = SimpleNamespace(view=view, now=(10000 + second) * NS)
        return orchestrator._plan_service(service.id, batch, {"n1": make.node("n1")}).service is not None

    assert [is_planned(second) for second in (0, 59, 60, 61)] == [False, False, True, True]
