"""When a job may start, and how long jobs take together. Pure.

Tests on real hosts fail when their daemons get no CPU, but many of them wait most of the time. So the recorded costs
decide how many jobs run at once.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum

from tests.runner.costs import Cost, total
from tests.runner.tiers import Tier

BUSY = 0.8
"""No job starts while the running ones use this part of the cores on average."""
JOBS_PER_CORE = 2
"""Even jobs that mostly wait need the CPU at times, and may all need it at once."""
COUNTED = 0.75
"""The part of busy cores that appears in the costs of tests on real hosts. Kernel threads and gaps take the rest."""


class Phase(IntEnum):
    """Jobs of different phases never overlap."""

    WITHOUT_ROOT = 1
    REAL_HOSTS = 2
    ALONE = 3


@dataclass(frozen=True)
class Job:
    """One process: a command, or pytest for some test functions."""

    name: str
    stage: str
    phase: Phase
    cost: Cost
    command: tuple[str, ...] = ()
    functions: tuple[str, ...] = ()
    tier: Tier | None = None
    """Runs only the functions' parameters of this tier; None for all."""


def order_jobs(jobs: Iterable[Job]) -> list[Job]:
    """The longest of a phase start first, so that no core is idle at its end."""
    return sorted(jobs, key=lambda job: (job.phase, -job.cost.seconds, job.name))


def may_start(job: Job, running: Sequence[Job], cores: int) -> bool:
    if not running:
        return True
    if job.phase is Phase.ALONE or job.phase is not running[0].phase or len(running) >= JOBS_PER_CORE * cores:
        return False
    return sum(other.cost.cpu_s / other.cost.seconds for other in running) < BUSY * cores


def estimate(jobs: Sequence[Job], cores: int) -> Cost:
    """The CPU time of all jobs, and the time until the last has ended."""
    return total(_estimate_phase([job for job in jobs if job.phase is phase], cores) for phase in Phase)


def _estimate_phase(jobs: Sequence[Job], cores: int) -> Cost:
    now, ends = 0.0, dict[Job, float]()
    for job in order_jobs(jobs):
        while not may_start(job, list(ends), cores):
            now = ends.pop(min(ends, key=ends.__getitem__))
        ends[job] = now + job.cost.seconds
    cpu_s = sum(job.cost.cpu_s for job in jobs)
    usable = COUNTED * cores if any(job.phase is Phase.REAL_HOSTS for job in jobs) else cores
    return Cost(cpu_s, max([cpu_s / usable, *ends.values()]))
