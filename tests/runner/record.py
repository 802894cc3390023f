"""Turns the results of a run into recorded costs and shares, for `script/test --record`. Pure."""

from collections import defaultdict
from collections.abc import Sequence

from tests.runner.catalog import file_of, function_of
from tests.runner.costs import COMMANDS, Cost, is_noise, total
from tests.runner.plan import CORES
from tests.runner.process import Result
from tests.runner.rotation import Rotation
from tests.runner.schedule import JOBS_PER_CORE, Job, Phase
from tests.runner.suite import Suite
from tests.runner.tiers import Tier


def measured_costs(suite: Suite, result: Result) -> dict[str, Cost]:
    """The costs of the tests that passed. A unit test has one entry for all its parameters, which are many."""
    found = defaultdict(list)
    for test in result.tests("passed"):
        is_summed = result.job.stage == "unit" and len(suite.tiers.of_function(function_of(test))) == 1
        found[function_of(test) if is_summed else test].append(result.costs[test])
    return {test: total(parts) for test, parts in found.items()}


def new_costs(suite: Suite, results: Sequence[Result]) -> dict[str, Cost]:
    functions = set(suite.functions)
    costs = {
        test: cost for test, cost in suite.costs.items() if function_of(test) in functions or file_of(test) == COMMANDS
    }
    for result in results:
        job, found = result.job, measured_costs(suite, result)
        if result.passed and not result.tests("skipped"):
            before = {test for function in job.functions for test in suite.recorded_tests(function, job.tier)}
            for removed in before - found.keys():
                costs.pop(removed, None)
        for test, cost in found.items():
            if test not in costs or not (is_noise(costs[test], cost) or _belongs_to_another_job(suite, job, test)):
                costs[test] = cost
        for test in result.tests("skipped"):
            if function_of(test) not in suite.recorded:  # or it would count as new for ever
                costs[test] = result.costs[test]
    return costs


def _belongs_to_another_job(suite: Suite, job: Job, test: str) -> bool:
    """The first test of a job pays for its lab, so a default test can be cheaper in its whole file."""
    return job.tier is None and job.stage in ("integration", "e2e") and suite.tiers.of_test(test) is Tier.DEFAULT


def new_shares(suite: Suite, results: Sequence[Result]) -> Rotation:
    """A job without a stored share gets one only if it has just run, so that it misses no turn."""
    names = {result.job.name for result in results if result.job.tier is not Tier.DEFAULT} | set(suite.rotation.shares)
    return suite.rotation.with_jobs({job.name: weight(job) for job in suite.rotating if job.name in names})


def weight(job: Job) -> float:
    """About the seconds that a job adds to a run."""
    if job.phase is Phase.ALONE:
        return job.cost.seconds
    return max(job.cost.cpu_s, job.cost.seconds / JOBS_PER_CORE) / CORES
