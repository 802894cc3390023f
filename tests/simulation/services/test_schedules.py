"""Scheduled runs beside ordinary commands."""

import zoneinfo

import pytest

from api.types.objects import TaskState
from api.types.swarm import GlobalService, ReplicatedJob, ServiceMode
from tests.simulation.services.scenarios import Scenario, spec_of
from tests.simulation.services.specs import STACK, TYPO, with_constraint, with_image, with_label, with_replicas

DONE = TaskState.COMPLETE
MINUTELY = {"shoal.schedule": "* * * * *"}
CRONJOB = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "* * * * *"}
JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))


def test_each_run_of_a_global_service_reaches_all_nodes(swarm: Scenario) -> None:
    swarm.create(spec_of(CRONJOB, mode=ServiceMode(global_=GlobalService()), sleep_s=1, restart="none"), wait_s=180)
    assert swarm.runs() == [[DONE] * 3] * 4


def test_each_run_has_all_its_replicas(swarm: Scenario) -> None:
    swarm.create(spec_of(CRONJOB | {"swarm.cronjob.replicas": "3"}, replicas=0, sleep_s=1, restart="none"), wait_s=180)
    assert swarm.runs() == [[DONE] * 3] * 3


@pytest.mark.parametrize("image", ["v1", "v2"])
def test_a_deployment_neither_ends_nor_starts_a_run(swarm: Scenario, image: str) -> None:
    file = spec_of(STACK | MINUTELY, replicas=0, sleep_s=30, restart="none")
    swarm.create(file, wait_s=45)
    (task,) = swarm.ids()
    swarm.deploy(with_image(file, image))
    assert swarm.ids() == {task}
    swarm.wait(45)
    assert (swarm.runs(), swarm.images()) == ([[DONE], [TaskState.RUNNING]], [image])


def test_a_rollback_neither_ends_nor_starts_a_run(swarm: Scenario) -> None:
    swarm.create(spec_of(MINUTELY, mode=JOB, sleep_s=55, restart="none"))
    swarm.update(with_image, "v2", wait_s=30)
    tasks = swarm.ids()
    swarm.roll_back()
    assert swarm.ids() == tasks != set()


def test_scaling_to_zero_ends_the_run_but_not_the_schedule(swarm: Scenario) -> None:
    swarm.create(spec_of(MINUTELY, replicas=0, sleep_s=50, restart="none"), wait_s=45)
    swarm.update(with_replicas, 0)
    assert swarm.ids() == set()
    swarm.wait(45)
    assert len(swarm.ids()) == 1


def test_a_corrected_constraint_lets_the_waiting_run_go_on(swarm: Scenario) -> None:
    swarm.create(spec_of(MINUTELY, mode=JOB, sleep_s=1, restart="none", constraint=TYPO), wait_s=45)
    swarm.update(with_constraint, "", wait_s=70)
    assert [states.count(DONE) for states in swarm.runs()] == [1, 1]


@pytest.mark.parametrize(
    ("overlap", "runs"),
    [
        ("skip", [[DONE]]),
        ("queue", [[DONE], [TaskState.RUNNING]]),
        ("replace", [[TaskState.SHUTDOWN], [TaskState.RUNNING]]),
    ],
)
def test_the_overlap_policy_decides_whatever_else_changes(
    swarm: Scenario, overlap: str, runs: list[list[TaskState]]
) -> None:
    labels = MINUTELY | {"shoal.schedule.overlap": overlap}
    swarm.create(spec_of(labels, mode=JOB, sleep_s=80, restart="none"), wait_s=110)
    swarm.update(with_label, "team", "a", wait_s=30)
    assert swarm.runs() == runs


@pytest.mark.parametrize(("missed", "count"), [("run", 1), ("skip", 0)])
def test_a_run_that_was_due_without_a_leader_starts_at_most_once(swarm: Scenario, missed: str, count: int) -> None:
    labels = {"shoal.schedule": "*/10 * * * *", "shoal.schedule.missed": missed}
    swarm.create(spec_of(labels, mode=JOB, sleep_s=1, restart="none"))
    swarm.depose()
    swarm.wait(1300)
    swarm.elect()
    swarm.wait(30)
    assert len(swarm.runs()) == count


def test_a_clock_that_goes_back_repeats_no_time_and_a_corrected_one_starts_over(swarm: Scenario) -> None:
    swarm.create(spec_of(MINUTELY, mode=JOB, sleep_s=1, restart="none"), wait_s=50)
    swarm.clock.offset_s -= 30
    swarm.wait(60)
    assert len(swarm.runs()) == 1
    swarm.clock.offset_s -= 365 * 24 * 3600
    swarm.wait(100)
    assert len(swarm.runs()) > 1


@pytest.mark.parametrize("mode", [JOB, None])
def test_a_run_of_0_1_0_goes_on_and_is_not_repeated(swarm: Scenario, mode: ServiceMode | None) -> None:
    swarm.create(spec_of(MINUTELY, mode=mode, replicas=0, sleep_s=20, restart="none"), wait_s=45)
    for _ in range(3):
        swarm.depose()
        swarm.drop_state()
        swarm.elect()
        swarm.wait(14)
    assert swarm.runs() == [[DONE]]
    swarm.wait(40)
    assert swarm.runs() == [[DONE], [DONE]]


def test_swarm_cronjob_itself_keeps_its_schedules(swarm: Scenario) -> None:
    swarm.create(with_image(spec_of(name="cronjob"), "ghcr.io/crazy-max/swarm-cronjob:1.14"), wait_s=0)
    swarm.create(spec_of(CRONJOB, replicas=0, sleep_s=1, restart="none"), wait_s=125)
    swarm.run(swarm.control.remove_service("cronjob"))
    swarm.wait(15)
    assert swarm.runs() == []
    swarm.wait(40)
    assert swarm.runs() == [[DONE]]


def test_a_zone_that_the_leader_lacks_is_reported(swarm: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    def missing(name: str) -> None:
        raise zoneinfo.ZoneInfoNotFoundError(name)

    swarm.create(spec_of(MINUTELY | {"shoal.schedule.zone": "Asia/Kolkata"}, mode=JOB, sleep_s=1, restart="none"))
    monkeypatch.setattr(zoneinfo, "ZoneInfo", missing)
    problems = {problem.what: problem.why for problem in swarm.run(swarm.control.problems())}
    assert "'Asia/Kolkata' is not a time zone" in problems["web starts no scheduled runs"]
