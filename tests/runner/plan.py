"""What CI runs after the default tests, in the time that they have left. Pure."""

import random
from collections.abc import Sequence
from typing import NamedTuple

from tests.runner.rotation import SHARES
from tests.runner.schedule import Job, estimate
from tests.runner.suite import Suite

CORES = 2
"""The budgets are for a machine with so many."""
DEFAULT_S = 14 * 60
"""For the estimate. The records are from a slow machine, where the installation then fills the promised 15 minutes."""
CI_S = 40 * 60
"""From the start of the installation. CI plans its further jobs to end by then, and starts none later."""
CI_LIMIT_S = 48 * 60
"""CI interrupts the jobs that still run. Removing their labs takes up to a minute."""


class Plan(NamedTuple):
    jobs: list[Job]
    omitted: list[Job]
    """They do not fit into the time that is left."""


def list_further_jobs(suite: Suite, due: Sequence[Sequence[Job]] = ()) -> list[Job]:
    """What CI runs after the default tests, the most important first: the jobs of every commit, those of the changed
    packages, and the day's share. `due`: as `Changes.list_due`."""
    share = _order_by_turn(suite, suite.share(suite.rotation.share))
    return list(dict.fromkeys([*suite.timed, *suite.seeds, *order_due(suite, due), *share]))


def fit(jobs: Sequence[Job], left_s: float, slowdown: float = 1) -> Plan:
    """`slowdown`: how much longer than their records jobs take on this machine."""
    plan = Plan([], [])
    for job in jobs:
        fits = estimate([*plan.jobs, job], CORES).seconds * slowdown <= left_s
        (plan.jobs if fits else plan.omitted).append(job)
    return plan


def order_due(suite: Suite, due: Sequence[Sequence[Job]]) -> list[Job]:
    """Gives the packages equal time, so that one with many tests does not displace the few tests of another."""
    starts = []
    for jobs in due:
        used_s = 0.0
        for job in _order_by_turn(suite, jobs):
            starts.append((used_s, job))
            used_s += job.cost.seconds
    starts.sort(key=lambda start: (start[0], start[1].cost.seconds))
    return list(dict.fromkeys(job for _, job in starts))


def _order_by_turn(suite: Suite, jobs: Sequence[Job]) -> list[Job]:
    """The day's share comes first. The order changes with the day, so that a run without time for all of these jobs
    omits others at each turn."""
    rotation = suite.rotation

    def rank(job: Job) -> tuple[int, float]:
        days_until_turn = (rotation.share_of(job.name) - rotation.share) % len(SHARES)
        return days_until_turn, random.Random(f"{rotation.day} {job.name}").random()

    return sorted(jobs, key=rank)
