"""From tests, tiers and costs to jobs, and from results back to costs."""

from dataclasses import replace

from tests.runner import plan, record
from tests.runner.catalog import Function
from tests.runner.costs import Cost
from tests.runner.process import Result
from tests.runner.rotation import SHARES, Rotation
from tests.runner.schedule import COUNTED, Job, Phase, estimate, may_start
from tests.runner.suite import Suite
from tests.runner.tiers import Tier, Tiers

FIRST_ROUND = Rotation(1, "", {})
FILE = "tests/e2e/test_a.py"
CORE, OTHER, UNIT = f"{FILE}::test_core", f"{FILE}::test_core_again", "tests/unit/test_b.py::test_unit"


def suite_of(*functions, costs=None, rotation=FIRST_ROUND, **tiers):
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


def test_any_six_rounds_have_every_share():
    assert sorted(replace(FIRST_ROUND, round=number).share for number in range(4, 10)) == list(SHARES)


def test_each_round_has_other_seeds():
    first, second = (suite_of(rotation=replace(FIRST_ROUND, round=number)).seeds for number in (1, 2))
    assert first
    assert {job.command for job in first}.isdisjoint(job.command for job in second)


def test_a_job_keeps_its_share_and_a_new_one_goes_to_the_lightest():
    known = {f"job {share}": share for share in SHARES}
    weights = dict.fromkeys(known, 10) | {"job 1": 1000, "job 4": 1, "new": 5}
    assert replace(FIRST_ROUND, shares=known | {"removed": 2}).with_jobs(weights).shares == known | {"new": 4}


def test_ci_spends_its_spare_time_on_edited_files_first_and_names_what_does_not_fit():
    parts = {"due": 0.1, "edited": 0.5, "cheap": 0.1, "costly": 0.4, "unrelated": 0.01}
    files = {name: f"tests/e2e/test_{name}.py" for name in parts}
    costs = {f"{files[name]}::test": Cost(part * plan.CI_S * plan.CORES * COUNTED, 100) for name, part in parts.items()}
    shares = dict.fromkeys(files.values(), 2) | {files["due"]: 1}
    suite = suite_of(*costs, costs=costs, rotation=replace(FIRST_ROUND, shares=shares))
    jobs, omitted = plan.for_ci(suite, [files["edited"]], set(files.values()) - {files["unrelated"]})
    assert [job.name for job in jobs if job.functions] == [files["due"], files["edited"], files["cheap"]]
    assert [job.name for job in omitted] == [files["costly"]]


def test_a_new_test_runs_even_if_ci_has_no_time_left():
    suite = suite_of(
        CORE,
        OTHER,
        UNIT,
        costs={CORE: Cost(1, 1), UNIT: Cost(1, plan.CI_S)},
        rotation=replace(FIRST_ROUND, shares={FILE: 2}),
    )
    assert FILE in [job.name for job in plan.for_ci(suite, [], []).jobs]


def test_ci_names_a_changed_test_that_needs_a_virtual_machine():
    file = "tests/kernel/test_c.py"
    jobs, omitted = plan.for_ci(suite_of(f"{file}::test", virtual_machines=(file,)), [file], [file])
    assert (selections(jobs), [job.name for job in omitted]) == ([], ["kernel"])


def test_recording_replaces_what_ran_and_drops_what_is_gone():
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
