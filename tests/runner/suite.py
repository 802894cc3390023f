"""Divides the tests into jobs, and the jobs into the parts of a run. Pure."""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from tests.runner import commands
from tests.runner.catalog import Function, directory_of, file_of, function_of, matches
from tests.runner.costs import COMMANDS, Cost, total
from tests.runner.rotation import Rotation
from tests.runner.schedule import Job, Phase
from tests.runner.tiers import WITHOUT_ROOT, Tier, Tiers

START = Cost(1.5, 1.5)
"""Of a pytest process."""
COLLECTION = Cost(0.05, 0.05)
"""Of one file."""
UNRECORDED_UNIT = Cost(0.05, 0.05)
UNRECORDED = {Phase.WITHOUT_ROOT: Cost(1, 1), Phase.REAL_HOSTS: Cost(10, 20), Phase.ALONE: Cost(10, 20)}
"""Only tests on real hosts are expected to wait."""
BATCH_S = 60
"""Tests without root share a process for about this long, because most of their files take less time than its start."""
SHORT_BATCH_S = 20
"""For a run of about a minute, so that it uses all cores."""


class Suite:
    def __init__(
        self, functions: Sequence[Function], tiers: Tiers, costs: Mapping[str, Cost], rotation: Rotation
    ) -> None:
        self.tiers, self.costs, self.rotation = tiers, costs, rotation
        self.functions = [function.id for function in functions]
        self.recorded = _grouped(costs, function_of)
        """The tests that have a cost, by function."""
        here = [function for function in functions if not matches(function.id, tiers.virtual_machines)]
        self._timed = [function.id for function in here if function.timed]
        self._untimed = {function.id: tiers.of_function(function.id) for function in here if not function.timed}

    @property
    def checks(self) -> list[Job]:
        return [self._command(name, name, Phase.WITHOUT_ROOT, command) for name, command in commands.CHECKS.items()]

    @cached_property
    def default(self) -> list[Job]:
        return [*self.checks, *self._default_jobs(self._untimed, BATCH_S)]

    def unit_tests_in(self, files: Collection[str]) -> list[Job]:
        """Those of the default run."""
        functions = (function for function in self._untimed if _stage(function) == "unit")
        return self._default_jobs((function for function in functions if file_of(function) in files), SHORT_BATCH_S)

    def _default_jobs(self, candidates: Iterable[str], batch_s: float) -> list[Job]:
        jobs = []
        chosen = [function for function in candidates if Tier.DEFAULT in self._untimed[function]]
        for stage, functions in _grouped(chosen, _stage).items():
            files = [self._tests(file, own, Tier.DEFAULT) for file, own in _grouped(functions, self._job_name).items()]
            jobs += self._batches(stage, files, batch_s) if stage in WITHOUT_ROOT else files
        return jobs

    @cached_property
    def timed(self) -> list[Job]:
        """Those that CI runs each time."""
        return self._timed_jobs(function for function in self._timed if not matches(function, self.tiers.rotation))

    @cached_property
    def rotating(self) -> list[Job]:
        """Everything else that needs no virtual machine."""
        jobs = self._timed_jobs(function for function in self._timed if matches(function, self.tiers.rotation))
        for name, functions in _grouped(self._untimed, self._job_name).items():
            rest = [function for function in functions if Tier.ROTATION in self._untimed[function]]
            if not rest:
                continue
            if _stage(name) in ("integration", "e2e") and not matches(name, self.tiers.separate):
                # With its default tests: a test may need what an earlier one has left in their daemon or lab.
                jobs.append(self._tests(name, functions, None))
            else:
                jobs.append(self._tests(name, rest, Tier.ROTATION))
        search = commands.random_commands(self.rotation.day)
        return [*jobs, self._command("random commands", "generated", Phase.REAL_HOSTS, search)]

    @property
    def seeds(self) -> list[Job]:
        searches = commands.simulations(self.rotation.day)
        return [self._command(name, "seeds", Phase.WITHOUT_ROOT, command) for name, command in searches.items()]

    def share(self, number: int) -> list[Job]:
        return [job for job in self.rotating if self.rotation.share_of(job.name) == number]

    @property
    def virtual_machines(self) -> list[Job]:
        jobs = []
        chosen = (function for function in self.functions if matches(function, self.tiers.virtual_machines))
        for stage, functions in _grouped(chosen, _stage).items():
            files = _grouped(functions, file_of)
            if command := commands.IN_VIRTUAL_MACHINE.get(stage):
                jobs.append(replace(self._command(stage, stage, Phase.ALONE, command), functions=tuple(functions)))
            else:
                jobs += [replace(self._tests(file, own, None), phase=Phase.ALONE) for file, own in files.items()]
        return jobs

    def below(self, job: Job, paths: Sequence[str]) -> Job | None:
        """The part of a job that is in these files and directories."""
        functions = tuple(function for function in job.functions if matches(function, paths))
        if not functions:
            return None
        return replace(job, functions=functions, cost=self._tests(job.name, functions, job.tier).cost)

    def recorded_tests(self, function: str, tier: Tier | None) -> list[str]:
        return [test for test in self.recorded.get(function, ()) if tier in (None, self.tiers.of_test(test))]

    def _job_name(self, function: str) -> str:
        return function if matches(function, self.tiers.separate) else file_of(function)

    def _command(self, name: str, stage: str, phase: Phase, command: tuple[str, ...]) -> Job:
        return Job(name, stage, phase, self.costs.get(f"{COMMANDS}::{name}", UNRECORDED[phase]), command)

    def _tests(self, name: str, functions: Sequence[str], tier: Tier | None) -> Job:
        stage = _stage(functions[0])
        phase = Phase.WITHOUT_ROOT if stage in WITHOUT_ROOT else Phase.REAL_HOSTS
        if matches(functions[0], self.tiers.alone):
            phase = Phase.ALONE
        costs = [START, *(COLLECTION for _ in _grouped(functions, file_of))]
        for function in functions:
            recorded = [self.costs[test] for test in self.recorded_tests(function, tier)]
            costs += recorded or [UNRECORDED_UNIT if stage == "unit" else UNRECORDED[phase]]
        return Job(name, stage, phase, total(costs), functions=tuple(functions), tier=tier)

    def _timed_jobs(self, functions: Iterable[str]) -> list[Job]:
        jobs = [self._tests(f"{file} (timed)", own, None) for file, own in _grouped(functions, file_of).items()]
        return [replace(job, stage="timed", phase=Phase.ALONE) for job in jobs]

    def _batches(self, stage: str, files: Sequence[Job], batch_s: float) -> list[Job]:
        """Neighboring files stay together, because they import the same modules."""
        seconds = [job.cost.seconds - START.seconds for job in files]
        length_s = sum(seconds) / math.ceil(sum(seconds) / batch_s)
        batches, start_s = defaultdict[int, list[str]](list), 0.0
        for job, job_s in zip(files, seconds, strict=True):
            batches[int((start_s + job_s / 2) / length_s)] += job.functions
            start_s += job_s
        return [
            self._tests(f"{stage} {number} of {len(batches)}", functions, Tier.DEFAULT)
            for number, functions in enumerate(batches.values(), 1)
        ]


def _stage(test: str) -> str:
    return "unit" if directory_of(test) == "conformance" else directory_of(test)


def _grouped(tests: Iterable[str], key: Callable[[str], str]) -> dict[str, list[str]]:
    groups = defaultdict(list)
    for test in tests:
        groups[key(test)].append(test)
    return dict(groups)
