"""What the runner prints."""

import shlex
from collections.abc import Iterable, Sequence

from tests.runner.execute import cores, gets_second_try
from tests.runner.process import Result
from tests.runner.schedule import Job, estimate, order_jobs
from tests.runner.tiers import Tier

_ROW = "{:<13} {:>7} {:>7} {:>7} {:>7}  {}"


def _title(job: Job) -> str:
    """A file can have a job in each tier."""
    return f"{job.name} (default tests)" if job.tier is Tier.DEFAULT and "/" in job.name else job.name


def print_plan(jobs: Sequence[Job], *, with_jobs: bool) -> None:
    if with_jobs:
        for job in order_jobs(jobs):
            print(f"{job.cost.seconds:5.0f} s {job.cost.cpu_s:5.0f} CPU s  {_title(job)}")
    cost = estimate(jobs, cores())
    print(f"{len(jobs)} jobs, by their records {cost.seconds / 60:.1f} min and {cost.cpu_s / 60:.1f} CPU min")


def print_result(result: Result, *, verbose: bool) -> None:
    """Output appears at a job's end, so that jobs do not mix theirs."""
    word = "ok" if result.passed else "late" if gets_second_try(result) else "FAILED"
    word = "CUT" if result.was_interrupted else word
    print(f"{word:<6} {result.cost.seconds:4.0f} s  {_title(result.job)}")
    # The site test prints its outages, and comparisons name the known differences that have gone.
    if verbose or not result.passed or result.job.stage in ("site", "differential"):
        print(result.output)
        return
    for line in result.output.splitlines():
        if line.startswith("SKIPPED"):
            print(f"    {line}")


def print_omitted(jobs: Sequence[Job], share: int) -> None:
    for title in sorted(map(_title, jobs)):
        print(f"left out: {title}")
    if jobs:
        print(f"no time for {len(jobs)} jobs; script/test with --only timed,seeds, --due and --share {share} runs them")


def print_hints(hints: Iterable[str]) -> None:
    for hint in hints:
        print(f"hint: {hint}")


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
