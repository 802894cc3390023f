"""One run of script/test: the jobs that run in any case, and those that CI adds while its time lasts."""

import argparse
import compileall
import contextlib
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


class Run:
    def __init__(self, directory: Path, options: argparse.Namespace) -> None:
        self._directory, self._options = directory, options
        self.began_s = time.monotonic()
        self.jobs: list[Job] = []
        """Each of these has to pass, unless this machine cannot run its stage."""
        self.omitted: list[Job] = []
        self.results: list[Result] = []
        self.has_stopped = False

    def run_all(self, jobs: Sequence[Job]) -> None:
        self.jobs += jobs
        self._execute(jobs, execute.Deadlines())

    def run_while_time_lasts(self, jobs: Sequence[Job], began_s: float) -> None:
        """`began_s`: the start of the installation. The jobs so far show the speed of this machine."""
        recorded_s = estimate(self.jobs, plan.CORES).seconds
        slowdown = (time.monotonic() - self.began_s) / recorded_s if recorded_s else 1
        deadlines = execute.Deadlines(began_s + plan.CI_S, began_s + plan.CI_LIMIT_S)
        fitting = plan.fit(jobs, deadlines.last_start_s - time.monotonic(), slowdown).jobs
        print(f"{len(fitting)} of {len(jobs)} further jobs fit, if they too take {slowdown:.1f} times their records")
        results = self._execute(fitting, deadlines)
        ended = {(result.job.name, result.job.tier) for result in results if not execute.gets_second_try(result)}
        for job in jobs:
            (self.jobs if (job.name, job.tier) in ended else self.omitted).append(job)

    def _execute(self, jobs: Sequence[Job], deadlines: execute.Deadlines) -> list[Result]:
        possible = [job for job in jobs if is_supported(job) and is_permitted(job)]
        _prepare(possible)
        first = len(self.results)
        with contextlib.closing(execute.run(possible, self._directory, self._options.arguments, deadlines)) as results:
            for result in results:
                self.results.append(result)
                report.print_result(result, verbose=self._options.verbose or len(possible) == 1)
                if self._options.fail_fast and not result.passed and not execute.gets_second_try(result):
                    self.has_stopped = True
                    break
        return self.results[first:]


def is_supported(job: Job) -> bool:
    return job.stage != "kernel" or platform.machine() == "x86_64"


def is_permitted(job: Job) -> bool:
    return job.phase is Phase.WITHOUT_ROOT or os.geteuid() == 0


def _prepare(jobs: Sequence[Job]) -> None:
    if any(job.stage in ("integration", "differential", "generated") for job in jobs):
        # Debian may no longer have the newest dockerd. The tests that need it are skipped then.
        subprocess.run([ROOT / "script/bootstrap", "--test", "--newest"], check=False)
    if any(job.stage == "kernel" for job in jobs):
        compileall.compile_dir(ROOT / "tests", quiet=1)  # in the emulator it takes minutes
