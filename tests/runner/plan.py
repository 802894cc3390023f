"""What CI runs, within its budget. Pure, so the same commit always gives the same plan, on any machine."""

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
CI_S = 35 * 60


class Plan(NamedTuple):
    jobs: list[Job]
    omitted: list[Job]
    """They test a change, or belong to the day's share, but do not fit into CI's budget."""


def for_ci(suite: Suite, due: Sequence[Sequence[Job]] = ()) -> Plan:
    """Returns the jobs of every commit. As far as the budget allows, those of the changed packages follow, and then
    the day's share. `due`: as `Changes.list_due`."""
    plan = Plan([*suite.default, *suite.timed, *suite.seeds], [])
    share = _order_by_turn(suite, suite.share(suite.rotation.share))
    for job in dict.fromkeys([*order_due(suite, due), *share]):
        if estimate([*plan.jobs, job], CORES).seconds <= CI_S:
            plan.jobs.append(job)
        else:
            plan.omitted.append(job)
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
