"""One run of script/test: the jobs that run in any case, and those that CI adds while its time lasts."""

import argparse
import compileall
import contextlib
import math
import os
import platform
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from tests.runner import execute, plan, report
from tests.runner.catalog import ROOT
from tests.runner.process import Result
from tests.runner.schedule import Job, Phase, estimate

HANG_S = 300
"""Beyond three times its expected time. Some jobs first build images or download programs."""
INSTALLATION_S = 300


class Run:
    def __init__(self, directory: Path, options: argparse.Namespace, installed_from_s: float) -> None:
        """`installed_from_s`: the start of the installation, from which CI's time counts."""
        self._installed_from_s = installed_from_s
        self._interruption_s = installed_from_s + plan.CI_LIMIT_S if options.ci else math.inf
        self._directory, self._options = directory, options
        self.began_s = time.monotonic()
        self.jobs: list[Job] = []
        """Each of these has to pass, unless this machine cannot run its stage."""
        self.omitted: list[Job] = []
        self.results: list[Result] = []
        self.has_stopped = False

    def run_all(self, jobs: Sequence[Job]) -> None:
        self.jobs += jobs
        self._execute(jobs, execute.Deadlines(interruption_s=self._interruption_s))

    def run_while_time_lasts(self, jobs: Sequence[Job]) -> None:
        """The jobs so far show the speed of this machine."""
        recorded_s = estimate(self.jobs, plan.CORES).seconds
        slowdown = (time.monotonic() - self.began_s) / recorded_s if recorded_s else 1
        deadlines = execute.Deadlines(self._installed_from_s + plan.CI_S, self._interruption_s)
        fitting = plan.fit(jobs, deadlines.last_start_s - time.monotonic(), slowdown).jobs
        print(f"{len(fitting)} of {len(jobs)} further jobs fit, if they too take {slowdown:.1f} times their records")
        self._execute(fitting, deadlines)
        self.results[:] = [result for result in self.results if not is_inconclusive(result, slowdown)]
        ended = {(result.job.name, result.job.tier) for result in self.results if not execute.gets_second_try(result)}
        for job in jobs:
            (self.jobs if (job.name, job.tier) in ended else self.omitted).append(job)

    def _execute(self, jobs: Sequence[Job], deadlines: execute.Deadlines) -> None:
        possible = [job for job in jobs if is_supported(job) and is_permitted(job)]
        _prepare(possible)
        with contextlib.closing(execute.run(possible, self._directory, self._options.arguments, deadlines)) as results:
            for result in results:
                self.results.append(result)
                report.print_result(result, verbose=self._options.verbose or len(possible) == 1)
                if self._options.fail_fast and not result.passed and not execute.gets_second_try(result):
                    self.has_stopped = True
                    break


def is_inconclusive(result: Result, slowdown: float) -> bool:
    """Whether only CI's limit has ended a job. It has failed if one of its tests had, or if it hung."""
    has_hung = result.cost.seconds > 3 * slowdown * result.job.cost.seconds + HANG_S
    return result.was_interrupted and not result.tests("failed") and not has_hung


def is_supported(job: Job) -> bool:
    return job.stage != "kernel" or platform.machine() == "x86_64"


def is_permitted(job: Job) -> bool:
    return job.phase is Phase.WITHOUT_ROOT or os.geteuid() == 0


def _prepare(jobs: Sequence[Job]) -> None:
    if any(job.stage in ("integration", "differential", "generated") for job in jobs):
        # Debian may no longer have the newest dockerd. The tests that need it are skipped then.
        with contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.run([ROOT / "script/bootstrap", "--test", "--newest"], check=False, timeout=INSTALLATION_S)
    if any(job.stage == "kernel" for job in jobs):
        compileall.compile_dir(ROOT / "tests", quiet=1)  # in the emulator it takes minutes
