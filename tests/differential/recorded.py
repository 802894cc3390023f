"""What dockerd came to in each scenario, kept in files: a run without new scenarios needs no second engine.

Invariant: a record is only a shortcut. It counts for the very commands that it was made with, and where shoald differs
from it, the real dockerd is asked. `SHOAL_REWRITE=1` asks dockerd for everything, and records again.
"""

import hashlib
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.differential import normalize
from tests.differential.compare import Outcome
from tests.differential.run import PRELUDE
from tests.differential.scenario import Scenario

DIRECTORY = Path(__file__).parent / "recorded"
_TAG = "<tag>"
"""Scenarios are numbered: a new one changes the tags of those after it."""


def load(version: str, scenarios: Iterable[Scenario]) -> dict[str, list[Outcome]]:
    """dockerd's outcomes by scenario, of those whose commands have not changed since."""
    kept = _records(version)
    return {
        scenario.id: [
            Outcome(code, *(text.replace(_TAG, scenario.tag) for text in streams)) for code, *streams in record["steps"]
        ]
        for scenario in scenarios
        if (record := kept.get(scenario.id)) and record["commands"] == _commands(scenario)
    }


def save(version: str, played: dict[str, list[Outcome]], scenarios: Iterable[Scenario]) -> None:
    """Write these outcomes into the records, a file for each group; records of scenarios that are gone are dropped."""
    groups: dict[str, dict[str, object]] = {}
    old = _records(version)
    for scenario in scenarios:
        if scenario.id in played:
            steps = [
                [step.code, _kept(step.out, scenario.tag), _kept(step.err, scenario.tag)]
                for step in played[scenario.id]
            ]
            groups.setdefault(scenario.group, {})[scenario.id] = {"commands": _commands(scenario), "steps": steps}
        elif scenario.id in old:
            groups.setdefault(scenario.group, {})[scenario.id] = old[scenario.id]
    directory = DIRECTORY / version
    directory.mkdir(parents=True, exist_ok=True)
    for path in directory.glob("*.json"):
        path.unlink()
    for group, records in groups.items():
        (directory / f"{group}.json").write_text(json.dumps(records, indent=1, ensure_ascii=False) + "\n")


def _records(version: str) -> dict[str, Any]:
    files = (json.loads(path.read_text()) for path in (DIRECTORY / version).glob("*.json"))
    return {name: record for records in files for name, record in records.items()}


def _commands(scenario: Scenario) -> str:
    """Changes with the scenario's commands and with the functions that these may call."""
    text = json.dumps([PRELUDE.read_text(), *(step.command for step in scenario.steps)])
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _kept(output: str, tag: str) -> str:
    """Without what is of one run only, so that a new record shows what has changed."""
    found = normalize.parse(output)
    text = normalize.text(output) if found is None else json.dumps(normalize.value(found), ensure_ascii=False)
    return text.replace(tag, _TAG)
