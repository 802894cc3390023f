"""Runs one job in a process of its own, and removes what it leaves."""

import contextlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from lab import state
from lab.lab import Lab
from tests.runner.catalog import ROOT, file_of
from tests.runner.commands import PYTHON
from tests.runner.costs import COMMANDS, Cost, total
from tests.runner.cpuclock import CpuClock
from tests.runner.schedule import Job

OUTCOMES = ("passed", "skipped", "late", "failed")
"""A test has the last of these that its setup, call or teardown had. `late` is a failure by LimitExceeded."""
_TESTS_FAILED, _NO_TESTS = 1, 5
"""Exit statuses of pytest."""
_INTERRUPT_S = 20


@dataclass
class Result:
    job: Job
    status: int
    output: str
    cost: Cost
    outcomes: dict[str, str] = field(default_factory=dict)
    costs: dict[str, Cost] = field(default_factory=dict)
    """Both by test."""
    is_complete: bool = True
    was_interrupted: bool = False
    """By the run's time limit."""

    def tests(self, *outcomes: str) -> list[str]:
        return [test for test, outcome in self.outcomes.items() if outcome in outcomes]

    @property
    def passed(self) -> bool:
        """Arguments such as `-k` may leave a job without tests."""
        if self.was_interrupted:
            return False
        if self.job.command:
            return self.status == 0
        return self.is_complete and self.status in (0, _NO_TESTS)

    @property
    def was_only_late(self) -> bool:
        return (
            self.is_complete and self.status == _TESTS_FAILED and bool(self.tests("late")) and not self.tests("failed")
        )


class Process:
    def __init__(self, job: Job, directory: Path, arguments: Sequence[str]) -> None:
        """`directory` is made for the job's files. Its name is short, and unique in this run."""
        self.job = job
        self._directory = directory
        self._lab_prefix = f"t{os.getpid()}-{directory.name}"
        directory.mkdir()
        directory.chmod(0o711)  # containers whose root is nobody here get to their files
        environment = os.environ | {"SHOAL_TEST_RUN": self._lab_prefix, "TMPDIR": str(directory)}
        self._started_s = time.monotonic()
        with (directory / "output").open("wb") as output:
            self._process = subprocess.Popen(
                self._command(arguments),
                cwd=ROOT,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )
        self._clock = CpuClock(self._process.pid)

    def _command(self, arguments: Sequence[str]) -> list[str]:
        job, files = self.job, dict.fromkeys(map(file_of, self.job.functions))
        if job.command:
            # Only the commands of virtual machines run pytest.
            return [*job.command, *files, *arguments] if files else [*job.command]
        (self._directory / "selection.json").write_text(json.dumps({"functions": job.functions, "tier": job.tier}))
        options = ["-q", "-rfEs", "-p", "tests.runner.plugin", f"--job={self._directory}"]
        return [PYTHON, "-m", "pytest", *options, f"--basetemp={self._directory}/p", *files, *arguments]

    def has_ended(self) -> bool:
        return self._process.poll() is not None

    def interrupt(self) -> None:
        """pytest then ends its fixtures."""
        self._signal(signal.SIGINT)

    def interrupted_result(self) -> Result:
        """After `interrupt`. It has the tests that had ended by then."""
        self._end()
        result = self.result()
        result.was_interrupted = True
        if self.job.command:
            result.outcomes.clear()
        return result

    def result(self) -> Result:
        """Once it has ended."""
        cost = Cost(self._clock.seconds(), time.monotonic() - self._started_s)
        result = Result(self.job, self._process.wait(), (self._directory / "output").read_text(errors="replace"), cost)
        self._read_reports(result)
        return result

    def close(self) -> None:
        """After the end or an interruption. It can be repeated."""
        self._end()
        self._clock.close()
        self._clean_up()

    def _end(self) -> None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(_INTERRUPT_S)
        self._signal(signal.SIGKILL)
        self._process.wait()

    def _signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, number)

    def _read_reports(self, result: Result) -> None:
        reports = self._directory / "reports.jsonl"
        if self.job.command:
            name = f"{COMMANDS}::{self.job.name}"
            result.outcomes[name], result.costs[name] = "passed" if result.passed else "failed", result.cost
            return
        result.is_complete = (self._directory / "finished").exists()
        if reports.exists():
            for test, outcome, cpu_s, seconds in map(json.loads, reports.read_text().splitlines()):
                result.outcomes[test] = max(result.outcomes.get(test, "passed"), outcome, key=OUTCOMES.index)
                result.costs[test] = total([result.costs.get(test, Cost(0, 0)), Cost(cpu_s, seconds)])

    def _clean_up(self) -> None:
        """A killed test leaves its labs, and mounts in its directories."""
        if os.geteuid() == 0:
            for name in state.names():
                if name.startswith(f"{self._lab_prefix}-"):
                    Lab(name).down()
            mounts = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
            for mount in sorted(mounts, reverse=True):  # the deepest first
                if mount.startswith(f"{self._directory}/"):
                    subprocess.run(["umount", "--lazy", mount], check=False)
        # Some tests make trees that are too deep for shutil.rmtree.
        subprocess.run(["rm", "-rf", "--one-file-system", self._directory], check=False)
