"""The recorded cost of each test, in tests/costs.json: by file and name, its CPU seconds and its seconds."""

import json
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from tests.runner.catalog import ROOT

FILE = ROOT / "tests/costs.json"
COMMANDS = "commands"
"""In place of a file, for the jobs that are no tests of pytest."""


class Cost(NamedTuple):
    """With the test's fixtures, and all processes, labs and containers that they start."""

    cpu_s: float
    seconds: float


def total(costs: Iterable[Cost]) -> Cost:
    listed = list(costs)
    return Cost(sum(cost.cpu_s for cost in listed), sum(cost.seconds for cost in listed))


def is_noise(recorded: Cost, measured: Cost) -> bool:
    """Such a difference is not recorded, so that the file changes only where a test has."""
    return all(abs(new - old) <= max(0.02, 0.15 * old) for old, new in zip(recorded, measured, strict=True))


def read() -> dict[str, Cost]:
    """By the test's ID."""
    files = json.loads(FILE.read_text())
    return {f"{file}::{name}": Cost(*cost) for file, tests in files.items() for name, cost in tests.items()}


def write(costs: Mapping[str, Cost]) -> None:
    """With one line for each test."""
    lines = defaultdict(list)
    for test, cost in sorted(costs.items()):
        file, _, name = test.partition("::")
        lines[file].append(f" {json.dumps(name)}: {json.dumps([round(part, 3) for part in cost])}")
    files = [f"{json.dumps(file)}: {{\n" + ",\n".join(tests) + "\n}" for file, tests in lines.items()]
    FILE.write_text("{\n" + ",\n".join(files) + "\n}\n")
