"""From tests, tiers and costs to jobs, and from results back to costs."""

from dataclasses import replace

from tests.runner import hints, plan, record
from tests.runner.catalog import Function
from tests.runner.costs import Cost
from tests.runner.process import Result
from tests.runner.rotation import SHARES, Rotation
from tests.runner.schedule import Job, Phase, estimate, may_start
from tests.runner.suite import Suite
from tests.runner.tiers import Tier, Tiers

FIRST_DAY = Rotation(day=0, shares={})
FILE = "tests/e2e/test_a.py"
CORE, OTHER, UNIT = f"{FILE}::test_core", f"{FILE}::test_core_again", "tests/unit/test_b.py::test_unit"


def suite_of(*functions, costs=None, rotation=FIRST_DAY, **tiers):
    return Suite([Function(function) for function in functions], Tiers(**tiers), costs or {}, rotation)


def selections(jobs):
    return [(job.functions, job.tier) for job in jobs if job.functions]


def job(name, cpu_s, seconds, phase=Phase.REAL_HOSTS):
    return Job(name, "e2e", phase, Cost(cpu_s, seconds))


def passed(job, costs):
    return Result(job, 0, "", Cost(0, 0), dict.fromkeys(costs, "passed"), costs)


def test_a_new_test_on_real_hosts_starts_in_the_rotation_and_a_unit_test_in_the_default_run():
    suite = suite_of(CORE, OTHER, UNIT, default=(CORE,))
    assert selections(suite.default) == [((CORE,), Tier.DEFAULT), ((UNIT,), Tier.DEFAULT)]
    assert selections(suite.rotating) == [((CORE, OTHER), None)]


def test_one_parameter_in_the_default_run_leaves_the_others_in_the_rotation():
    costs = {f"{CORE}[0]": Cost(10, 10), f"{CORE}[1]": Cost(100, 100)}
    suite = suite_of(CORE, costs=costs, default=(f"{CORE}[0]",), separate=(FILE,))
    assert selections(suite.rotating) == [((CORE,), Tier.ROTATION)]
    assert 10 < suite.default[-1].cost.cpu_s < 20 < 100 < suite.rotating[0].cost.cpu_s < 110


def test_jobs_that_wait_overlap_and_jobs_that_compute_do_not():
    busy, waiting = job("busy", 10, 10), job("waiting", 1, 10)
    assert may_start(busy, [busy], cores=2)
    assert not may_start(waiting, [busy, busy], cores=2)
    assert may_start(waiting, [waiting] * 3, cores=2)
    assert not may_start(waiting, [waiting] * 4, cores=2)


def test_phases_and_timed_jobs_do_not_overlap():
    phases = [Phase.ALONE, Phase.REAL_HOSTS, Phase.WITHOUT_ROOT] * 2
    assert estimate([job(str(number), 1, 10, phase) for number, phase in enumerate(phases)], cores=2) == (6, 40)


def test_consecutive_days_have_every_share():
    assert sorted(replace(FIRST_DAY, day=number).share for number in range(4, 4 + len(SHARES))) == list(SHARES)


def test_each_day_has_other_seeds():
    first, second = (suite_of(rotation=replace(FIRST_DAY, day=number)).seeds for number in (1, 2))
    assert first
    assert {job.command for job in first}.isdisjoint(job.command for job in second)


def test_a_job_keeps_its_ci_share_and_a_new_job_goes_to_the_smallest_share():
    known = {f"job {share}": share for share in SHARES}
    weights = dict.fromkeys(known, 10) | {"job 1": 1000, "job 4": 1, "new": 5}
    assert replace(FIRST_DAY, shares=known | {"removed": 2}).with_jobs(weights).shares == known | {"new": 4}


def test_ci_runs_the_share_of_its_day_and_no_other():
    other_file = "tests/e2e/test_b.py"
    rotation = replace(FIRST_DAY, shares={FILE: 1, other_file: 2})
    suite = suite_of(CORE, f"{other_file}::test", UNIT, rotation=rotation)
    assert selections(plan.list_further_jobs(suite)) == [((CORE,), None)]
    assert list(hints.describe_budget(suite)) == []


def test_ci_keeps_its_budget_with_many_unrecorded_tests_and_omits_others_at_each_turn():
    files = [f"tests/e2e/test_{number}.py" for number in range(12)]
    functions = [f"{file}::test_{number}" for file in files for number in range(30)]
    never_run = set(files)
    for turn in range(4):
        suite = suite_of(*functions, UNIT, rotation=Rotation(turn * len(SHARES), dict.fromkeys(files, 1)))
        selection = plan.fit(plan.list_further_jobs(suite), plan.CI_S)
        assert 0.8 * plan.CI_S < estimate(selection.jobs, plan.CORES).seconds <= plan.CI_S
        assert selection.omitted
        never_run -= {job.name for job in selection.jobs}
    assert never_run == set()


def test_a_slow_machine_gets_fewer_jobs_and_a_long_job_displaces_no_later_one():
    first, long, last = job("first", 1, 10, Phase.ALONE), job("long", 1, 50, Phase.ALONE), job("last", 1, 10)
    assert plan.fit([first, long, last], 100) == ([first, long, last], [])
    assert plan.fit([first, long, last], 100, slowdown=2) == ([first, last], [long])
    assert plan.fit([first, long, last], -1) == ([], [first, long, last])


def test_a_default_run_over_its_budget_is_a_hint():
    suite = suite_of(UNIT, costs={UNIT: Cost(1, 70 * 60)})
    assert "the default run needs 70.0 min" in next(hints.describe_budget(suite))


def test_missing_and_outdated_records_are_hints():
    steady, new = f"{FILE}::test_steady", "tests/e2e/test_new.py::test"
    recorded = {CORE: Cost(1, 1), steady: Cost(100, 100)}
    suite = suite_of(CORE, steady, new, UNIT, costs=recorded)

    def hints_for(costs):
        return list(hints.describe_records(suite, [passed(suite.rotating[0], costs)]))

    assert hints_for({CORE: Cost(20, 20), steady: Cost(100, 100), new: Cost(1, 1)})[:2] == [
        "no recorded cost for tests in tests/e2e/test_new.py",
        f"{CORE} took 20 CPU s, over twice its record",
    ]
    slower_machine = {CORE: Cost(5, 5), steady: Cost(500, 500), UNIT: Cost(0.1, 0.1)}
    assert hints_for(slower_machine) == []


def test_recording_updates_costs_of_tests_that_ran_and_drops_deleted_tests():
    old = dict.fromkeys([CORE, UNIT, f"{OTHER}[kept]", f"{OTHER}[gone]", f"{FILE}::test_gone"], Cost(9, 9))
    suite = suite_of(CORE, OTHER, UNIT, costs=old, default=(CORE,))
    results = [
        passed(suite.rotating[0], {CORE: Cost(1, 1), f"{OTHER}[kept]": Cost(2, 2)}),
        passed(suite.default[-1], {f"{UNIT}[a]": Cost(1, 2), f"{UNIT}[b]": Cost(1, 2)}),
    ]
    assert record.new_costs(suite, results) == {CORE: (9, 9), f"{OTHER}[kept]": (2, 2), UNIT: (2, 4)}


def test_a_test_that_failed_or_was_skipped_keeps_its_record():
    suite = suite_of(CORE, costs={CORE: Cost(9, 9)})
    for status, outcome in ((1, "failed"), (0, "skipped")):
        result = Result(suite.rotating[0], status, "", Cost(0, 0), {CORE: outcome}, {CORE: Cost(0, 0)})
        assert record.new_costs(suite, [result]) == suite.costs
