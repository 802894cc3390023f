"""What the summary says about costs. Costs only order and limit jobs, so none of this fails a run. Pure."""

from collections.abc import Iterator, Sequence

from tests.runner import plan, record
from tests.runner.catalog import file_of, function_of
from tests.runner.costs import Cost
from tests.runner.process import Result
from tests.runner.schedule import estimate
from tests.runner.suite import Suite

_NOTICEABLE_CPU_S = 2


def describe_budget(suite: Suite) -> Iterator[str]:
    seconds = estimate(suite.default, plan.CORES).seconds
    if seconds > plan.DEFAULT_S:
        yield f"the default run needs {seconds / 60:.1f} min by its records; move tests to the rotation in tiers.toml"


def describe_records(suite: Suite, results: Sequence[Result]) -> Iterator[str]:
    """Names the tests whose record is missing or outdated."""
    measured = {test: cost for result in results for test, cost in record.measured_costs(suite, result).items()}
    known = measured.keys() & suite.costs.keys()
    recorded_s = sum(suite.costs[test].cpu_s for test in known)
    # The run's own ratio stands for the speed of this machine.
    ratio = sum(measured[test].cpu_s for test in known) / recorded_s if recorded_s else 1
    missing, outdated = set[str](), set[str]()
    for test, cost in measured.items():
        if test in known:
            # Scenarios play in the background, so only their sum means something.
            limit_s = 2 * ratio * suite.costs[test].cpu_s + _NOTICEABLE_CPU_S
            if cost.cpu_s > limit_s and not test.startswith("tests/differential/"):
                outdated.add(test)
        elif function_of(test) not in suite.recorded and not _is_cheap_unit_test(test, cost):
            missing.add(file_of(test))
    yield from (f"no recorded cost for tests in {file}" for file in sorted(missing))
    yield from (f"{test} took {measured[test].cpu_s:.0f} CPU s, over twice its record" for test in sorted(outdated))
    if missing or outdated:
        yield "script/test --record PATH updates the records, which is optional"


def _is_cheap_unit_test(test: str, cost: Cost) -> bool:
    """The estimate for a unit test without a record is good enough for these."""
    return test.startswith("tests/unit/") and cost.cpu_s <= _NOTICEABLE_CPU_S
