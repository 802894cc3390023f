"""What shoald shows at the places where a scenario accepts a difference, kept in `accepted.json` beside the scenarios.

An accepted difference without a pattern holds only for these values. `SHOAL_ACCEPT=1` updates them; check in the
diff that each new value is what the reason says.
"""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.differential import normalize
from tests.differential.compare import Outcome
from tests.differential.scenario import Scenario

_ALLOCATED = re.compile(r"(?<=10\.255\.0\.)(?![01]\b)\d+")
"""The end of an address on the ingress network, which depends on the scenarios before."""
Values = dict[str, normalize.Json]
"""By place."""


def accepted_values(scenario: Scenario, outcomes: Sequence[Outcome]) -> Values:
    """shoald's values at and below the places of the scenario's accepted differences that have no pattern."""
    found: Values = {}
    for number, outcome in enumerate(outcomes, 1):
        out, err = (_ALLOCATED.sub("N", text.replace(scenario.tag, "<tag>")) for text in (outcome.out, outcome.err))
        parsed = normalize.parse(out)
        document = None if parsed is None else normalize.value(parsed)
        values: Values = {f"{number}.code": outcome.code, f"{number}.err": normalize.text(err)}
        values[f"{number}.out"] = normalize.text(out) if parsed is None else document
        values.update(() if parsed is None else _leaves(f"{number}.json", document))
        for place, value in values.items():
            parts = place.split("/")
            above = ["/".join(parts[:end]) for end in range(1, len(parts) + 1)]
            entries = [
                known_difference for known_difference in scenario.known if any(map(known_difference.covers, above))
            ]
            if entries and not any(entry.shoald for entry in entries):
                found[place] = value
    return found


def _leaves(place: str, value: normalize.Json) -> Iterator[tuple[str, normalize.Json]]:
    if value and isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(f"{place}/{key}", inner)
    else:
        yield place, value


def changed_places(scenario: Scenario, outcomes: Sequence[Outcome], directory: Path) -> set[str]:
    """The places at which shoald does not show the recorded value."""
    now, recorded = accepted_values(scenario, outcomes), _load(directory).get(scenario.id, {})
    missing = object()
    places = {place for place in {*now, *recorded} if now.get(place, missing) != recorded.get(place, missing)}
    return {place.replace("<tag>", scenario.tag) for place in places}


def record(scenario: Scenario, outcomes: Sequence[Outcome], directory: Path) -> None:
    everything = _load(directory) | {scenario.id: accepted_values(scenario, outcomes)}
    kept = {name: values for name, values in sorted(everything.items()) if values}
    (directory / "accepted.json").write_text(json.dumps(kept, indent=1, ensure_ascii=False) + "\n")


def _load(directory: Path) -> dict[str, Values]:
    path = directory / "accepted.json"
    return json.loads(path.read_text()) if path.exists() else {}
