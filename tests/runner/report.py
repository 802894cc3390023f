"""What the runner prints."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from tests.runner import record
from tests.runner.execute import cores, gets_second_try
from tests.runner.plan import Plan
from tests.runner.process import Result
from tests.runner.schedule import Job, estimate, ordered
from tests.runner.suite import UNRECORDED_UNIT, Suite
from tests.runner.tiers import Tier

_ROW = "{:<13} {:>7} {:>7} {:>7} {:>7}  {}"
_NOTICEABLE_CPU_S = 2


def _title(job: Job) -> str:
    """A file can have a job in each tier."""
    return f"{job.name} (default tests)" if job.tier is Tier.DEFAULT and "/" in job.name else job.name


def print_plan(suite: Suite, plan: Plan, *, with_jobs: bool) -> None:
    if with_jobs:
        for job in ordered(plan.jobs):
            print(f"{job.cost.seconds:5.0f} s {job.cost.cpu_s:5.0f} CPU s  {_title(job)}")
    for job in plan.omitted:
        if job in suite.rotating:
            print(f"changed, but left to share {suite.rotation.share_of(job.name)} for lack of time: {job.name}")
        else:
            print(f"changed, but needs a virtual machine: {job.name}")
    cost = estimate(plan.jobs, cores())
    print(f"{len(plan.jobs)} jobs, by their records {cost.seconds / 60:.1f} min and {cost.cpu_s / 60:.1f} CPU min")


def print_result(result: Result, *, verbose: bool) -> None:
    """Output appears at a job's end, so that jobs do not mix theirs."""
    word = "ok" if result.passed else "late" if gets_second_try(result) else "FAILED"
    print(f"{word:<6} {result.cost.seconds:4.0f} s  {_title(result.job)}")
    # The site test prints its outages, and comparisons name the known differences that have gone.
    if verbose or not result.passed or result.job.stage in ("site", "differential"):
        print(result.output)
        return
    for line in result.output.splitlines():
        if line.startswith("SKIPPED"):
            print(f"    {line}")


def print_costs(suite: Suite, results: Sequence[Result]) -> None:
    """Names the tests that have outgrown their record. The run's own ratio stands for the speed of this machine."""
    measured = {test: cost for result in results for test, cost in record.measured(suite, result).items()}
    known = measured.keys() & suite.costs.keys()
    measured_s, recorded_s = (sum(costs[test].cpu_s for test in known) for costs in (measured, suite.costs))
    if not measured_s or not recorded_s:
        return
    ratio = measured_s / recorded_s
    print(f"CPU time: {ratio:.2f} times the recorded")
    for test, cost in sorted(measured.items()):
        expected_s = ratio * suite.costs.get(test, UNRECORDED_UNIT).cpu_s
        # Scenarios play in the background, so only their sum means something.
        if not test.startswith("tests/differential/") and cost.cpu_s > 2 * expected_s + _NOTICEABLE_CPU_S:
            print(f"{'over twice its record' if test in known else 'not recorded'}: {test}, {cost.cpu_s:.0f} CPU s")


def print_summary(results: Sequence[Result], seconds: float) -> None:
    final = [result for result in results if not gets_second_try(result)]
    print(f"== summary ({seconds:.0f} s)")
    print(_ROW.format("stage", "passed", "failed", "skipped", "CPU s", "result"))
    for stage in dict.fromkeys(result.job.stage for result in final):
        own = [result for result in final if result.job.stage == stage]
        passed, failed, skipped = (
            sum(len(result.tests(*outcomes)) for result in own)
            for outcomes in (["passed"], ["failed", "late"], ["skipped"])
        )
        word = "ok" if passed else "no test ran"
        if not all(result.passed for result in own):
            word = "FAILED"
        print(_ROW.format(stage, passed, failed, skipped, round(sum(result.cost.cpu_s for result in own)), word))
    for result in results:
        if gets_second_try(result):
            for test in result.tests("late"):
                print(f"exceeded a time limit beside other jobs, and gets a second try alone: {test}")
        elif not result.passed:
            names = [shlex.join(result.job.command)] if result.job.command else result.tests("failed", "late")
            for name in names or [f"{result.job.name}, with exit status {result.status}"]:
                print(f"failed: {name}")
