"""Runs steps under the visitor, and records their results."""

import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from api.errors import ShoalError
from lab.trial.report import INTERRUPTED, Report, Result
from lab.trial.visitor import Visit, visiting


@dataclass(frozen=True)
class Step:
    title: str
    run: Callable[[], object]
    """Raises ShoalError."""
    visit: Visit | None = None


def run_steps(steps: Sequence[Step], report: Report) -> None:
    """Stops at the first error, because each step needs those before it. Failed requests do not stop it."""
    for number, step in enumerate(steps, 1):
        print(f"[{number}/{len(steps)}] {step.title}", flush=True)
        result = Result(step.title, error=INTERRUPTED)
        report.results.append(result)
        started = time.monotonic()
        try:
            with visiting(step.visit, result.requests) if step.visit else contextlib.nullcontext():
                step.run()
            result.error = ""
        except ShoalError as error:
            result.error = error.message
            return
        finally:
            result.seconds = time.monotonic() - started
