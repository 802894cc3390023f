"""The program behind script/test, which installs what it needs first."""

import argparse
import contextlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.runner import catalog, costs, hints, plan, record, report, rotation, tiers
from tests.runner.catalog import ROOT
from tests.runner.changes import AREAS_FILE, PASSED_FILE, Changes, read_areas, read_passed, write_passed
from tests.runner.cpuclock import CpuClock
from tests.runner.options import is_for_maintainers, parse, select_further_jobs, select_jobs
from tests.runner.process import Result
from tests.runner.run import Run, is_permitted, is_supported
from tests.runner.schedule import estimate
from tests.runner.suite import Suite


class UsageError(Exception):
    """Nothing has run."""


def read_suite() -> Suite:
    with _reading(tiers.FILE):
        listed = tiers.read()
    with _reading(costs.FILE):
        recorded = costs.read()
    with _reading(rotation.FILE):
        state = rotation.read()
    return Suite(catalog.read(), listed, recorded, state)


def read_changes(suite: Suite) -> Changes:
    with _reading(AREAS_FILE):
        areas = read_areas()
    with _reading(PASSED_FILE):
        passed = read_passed()
    return Changes(suite.rotating, areas, passed)


@contextlib.contextmanager
def _reading(file: Path) -> Iterator[None]:
    """People edit and merge these files by hand."""
    try:
        yield
    except (OSError, ValueError, TypeError, AttributeError) as error:
        raise UsageError(f"cannot read {file.relative_to(ROOT)}: {error}") from None


def main(words: Sequence[str]) -> int:
    options = parse(words)
    began_s = time.monotonic() - options.spent
    if options.conformance:
        return subprocess.call([sys.executable, "-m", "tests.conformance"])
    suite = read_suite()
    for path in options.paths:
        if not any(catalog.matches(function, [path]) for function in suite.functions):
            raise UsageError(f"{path} has no tests")
    changes = read_changes(suite)
    if options.due and not any(changes.list_due()):
        print("no package has changed since its tests passed")
        return 0
    jobs, further = select_jobs(suite, changes, options), select_further_jobs(suite, changes, options)
    if not jobs and not further:
        raise UsageError("these options select no test")
    if options.list:
        fitting, omitted = plan.fit(further, plan.CI_S - estimate(jobs, plan.CORES).seconds)
        report.print_plan([*jobs, *fitting], with_jobs=True)
        report.print_omitted(omitted, suite.rotation.share)
        report.print_hints(hints.describe_budget(suite))
        return 0
    if options.record and not CpuClock().is_counting:
        raise UsageError("--record needs root, and a kernel with performance counters (perf_event_open)")
    report.print_plan(jobs, with_jobs=False)
    with _running(suite, changes, options, began_s) as run:
        run.run_all(jobs)
        if further and not run.has_stopped:
            run.run_while_time_lasts(further)
    return _conclude(suite, run, options)


def _conclude(suite: Suite, run: Run, options: argparse.Namespace) -> int:
    results, jobs = run.results, list(filter(is_supported, run.jobs))
    report.print_omitted(run.omitted, suite.rotation.share)
    report.print_summary(results, time.monotonic() - run.began_s)
    if is_for_maintainers(options):
        report.print_hints([*hints.describe_budget(suite), *hints.describe_records(suite, results)])
    if len(jobs) < len(run.jobs):
        print("kernel: skipped, it needs an x86_64 machine")
    for stage in dict.fromkeys(job.stage for job in jobs if not is_permitted(job)):
        print(f"{stage}: NOT RUN, it needs root")
    if sum(result.passed for result in results) < len(jobs):
        print("FAILED")
        return 1
    if jobs and not any(result.outcomes for result in results):
        raise UsageError("these options select no test")
    ran = {result.job.stage for result in results if result.tests("passed")}
    not_run = [stage for stage in dict.fromkeys(job.stage for job in run.jobs) if stage not in ran]
    print(f"no failure, but not run: {' '.join(not_run)}" if not_run else "all ok")
    return 0


@contextlib.contextmanager
def _running(suite: Suite, changes: Changes, options: argparse.Namespace, began_s: float) -> Iterator[Run]:
    with contextlib.ExitStack() as stack:
        # A short path, because that of a socket has at most 108 bytes.
        temporary = tempfile.TemporaryDirectory(prefix="s", dir="/tmp", ignore_cleanup_errors=True)
        directory = Path(stack.enter_context(temporary))
        directory.chmod(0o711)
        print(f"the output of running jobs is in {directory}/*/output")
        run = Run(directory, options, began_s)
        if options.coverage:
            stack.enter_context(_coverage(directory / "coverage"))
        if options.record:
            stack.callback(_record, suite, run.results)  # also what an interrupted run has measured
        if options.mark_passed:
            stack.callback(_mark_passed, changes, run.results)
        yield run


def _mark_passed(changes: Changes, results: Sequence[Result]) -> None:
    """A job whose tests were all skipped, as in a shallow clone, has shown nothing."""
    write_passed(changes.with_passed(result.job for result in results if result.passed and result.tests("passed")))


def _record(suite: Suite, results: Sequence[Result]) -> None:
    costs.write(record.new_costs(suite, results))
    rotation.write(record.new_shares(read_suite(), results))


@contextlib.contextmanager
def _coverage(directory: Path) -> Iterator[None]:
    measure = [sys.executable, "-m", "tests.measure"]
    try:
        subprocess.run([*measure, "install", directory], check=True)
        yield
        subprocess.run([*measure, "report", directory], check=False)  # a report, not a gate
    finally:
        subprocess.run([*measure, "remove"], check=False)


def _interrupt(_number: int, _frame: object) -> None:
    """A second signal must not interrupt the removal of labs."""
    for number in _ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


_ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

if __name__ == "__main__":
    for ending in _ENDING_SIGNALS:
        if ending is not signal.SIGHUP or signal.getsignal(ending) is not signal.SIG_IGN:  # as under nohup
            signal.signal(ending, _interrupt)
    try:
        sys.exit(main(sys.argv[1:]))
    except UsageError as error:
        print(f"test: {error}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        print("test: interrupted", file=sys.stderr)
        sys.exit(130)
