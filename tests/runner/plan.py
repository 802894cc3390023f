"""What CI runs, within its budget. Pure, so the same commit always gives the same plan, on any machine."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from tests.runner.catalog import file_of
from tests.runner.schedule import Job, estimate
from tests.runner.suite import Suite

CORES = 2
"""The budgets are for a machine with so many."""
DEFAULT_CPU_S = 21 * 60
DEFAULT_S = 14 * 60
QUICK_S = 6.5 * 60
CI_S = 38 * 60
"""Each is a little below the time that docs/TESTING.md promises, because a real run differs from its estimate."""


class Plan(NamedTuple):
    jobs: list[Job]
    omitted: list[Job]
    """They belong to changed files, but did not fit, or need a virtual machine."""


def required(suite: Suite, share: int) -> list[Job]:
    return [*suite.default, *suite.timed, *suite.seeds, *suite.share(share)]


def of_files(jobs: Iterable[Job], files: Collection[str]) -> list[Job]:
    return [job for job in jobs if any(file_of(function) in files for function in job.functions)]


def for_ci(suite: Suite, edited: Collection[str], related: Collection[str]) -> Plan:
    """The time that the required jobs leave goes to test files that were `edited`, then to those that are `related`
    to other changes, the cheapest first."""
    plan = Plan(required(suite, suite.rotation.share), of_files(suite.virtual_machines, related))
    # A test without a record is new, and must not land without having run.
    for job in suite.rotating:
        if job not in plan.jobs and not all(function in suite.recorded for function in job.functions):
            plan.jobs.append(job)
    for files in (edited, related):
        for job in sorted(of_files(suite.rotating, files), key=lambda job: job.cost):
            if job in plan.jobs or job in plan.omitted:
                continue
            if estimate([*plan.jobs, job], CORES).seconds <= CI_S:
                plan.jobs.append(job)
            else:
                plan.omitted.append(job)
    return plan
