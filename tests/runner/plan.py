"""What CI runs, within its budget. Pure, so the same commit always gives the same plan, on any machine."""

from __future__ import annotations

import random
from typing import NamedTuple

from tests.runner.schedule import Job, estimate
from tests.runner.suite import Suite

CORES = 2
"""The budgets are for a machine with so many."""
DEFAULT_S = 11.5 * 60
"""For the estimate. A real run can take 30 % longer, and docs/contributing/testing.md promises 15 minutes."""
CI_S = 35 * 60


class Plan(NamedTuple):
    jobs: list[Job]
    omitted: list[Job]
    """They belong to CI's share, but do not fit into its budget."""


def for_ci(suite: Suite) -> Plan:
    """Returns the jobs of every commit, and as many of the day's share as the budget allows."""
    plan = Plan([*suite.default, *suite.timed, *suite.seeds], [])
    day = suite.rotation.day
    # The order changes with the day, so that a share which has outgrown the budget omits other jobs at each turn.
    for job in sorted(suite.share(suite.rotation.share), key=lambda job: random.Random(f"{day} {job.name}").random()):
        if estimate([*plan.jobs, job], CORES).seconds <= CI_S:
            plan.jobs.append(job)
        else:
            plan.omitted.append(job)
    return plan
