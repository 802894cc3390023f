"""Runs jobs in their order, as many at once as the schedule allows."""

import itertools
import math
import os
import time
from collections.abc import Generator, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from tests.runner.process import Process, Result
from tests.runner.schedule import Job, Phase, may_start, order_jobs

_numbers = itertools.count()


def cores() -> int:
    return len(os.sched_getaffinity(0))


def gets_second_try(result: Result) -> bool:
    """Only a limit of time, and only if other jobs can have caused its failure."""
    return result.was_only_late and result.job.phase is Phase.REAL_HOSTS


class Deadlines(NamedTuple):
    """By `time.monotonic`."""

    last_start_s: float = math.inf
    interruption_s: float = math.inf


def run(jobs: Iterable[Job], directory: Path, arguments: Sequence[str], deadlines: Deadlines) -> Generator[Result]:
    """Yields each result at its job's end. Closing the generator ends the jobs that still run."""
    waiting, running, second_tries = order_jobs(jobs), list[Process](), set[Job]()
    try:
        while (waiting or running) and time.monotonic() < deadlines.interruption_s:
            if time.monotonic() > deadlines.last_start_s:
                waiting = [job for job in waiting if job in second_tries]
            while waiting and may_start(waiting[0], [process.job for process in running], cores()):
                running.append(Process(waiting.pop(0), directory / str(next(_numbers)), arguments))
            time.sleep(0.05)
            for process in [process for process in running if process.has_ended()]:
                result = process.result()
                process.close()
                running.remove(process)  # only now, so that an interrupted clean-up is repeated
                if gets_second_try(result):
                    # The whole job, because the test may need what earlier ones have left.
                    waiting.append(replace(result.job, phase=Phase.ALONE))
                    second_tries.add(waiting[-1])
                yield result
        for process in running:
            process.interrupt()
        for process in running:
            yield process.interrupted_result()
    finally:
        with ExitStack() as stack:
            for process in running:
                process.interrupt()
                stack.callback(process.close)
