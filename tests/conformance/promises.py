"""The promises of the API as ids: those of the v1.24 document from conformance.yaml, and what the versions after it
changed from later.yaml, as `1.30/containers.wait.query.condition`.

`<entry>.b<N>` (N-th behaviour, from 1), `<entry>.status.<code>`, `<entry>.query.<name>` (a filter:
`<entry>.query.filters.<name>`), `<entry>.body.<path>`, `<entry>.response.<path>`, and for the event stream
`<entry>.response.events.<type>.<action>`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import yaml

SOURCE = Path(__file__).with_name("conformance.yaml")
LATER = Path(__file__).with_name("later.yaml")
KINDS = ("behaviour", "status", "query", "body", "response")


@dataclass(frozen=True)
class Promise:
    """One checkable sentence, code or field."""

    id: str
    section: str
    kind: str
    text: str


@cache
def all_promises() -> dict[str, Promise]:
    """Every promise by its id, in the document's order."""
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    entries = yaml.load(SOURCE.read_text(), Loader=loader)
    promises = [promise for entry in entries for promise in _of_entry(entry)]
    for version, changes in yaml.load(LATER.read_text(), Loader=loader).items():
        promises += [_of_change(version, name, change) for name, change in changes.items()]
    by_id = {promise.id: promise for promise in promises}
    assert len(by_id) == len(promises), "two promises share an id"
    return by_id


def _of_change(version: str, name: str, change: str | Mapping[str, str]) -> Promise:
    text = change if isinstance(change, str) else "; ".join(f"{key}: {value}" for key, value in change.items())
    kind = next((kind for kind in KINDS if f".{kind}." in name), "behaviour")
    return Promise(f"{version}/{name}", version, kind, text)


def _of_entry(entry: Mapping[str, Any]) -> Iterator[Promise]:
    name, section = entry["id"], str(entry["section"])
    for number, text in enumerate(entry.get("behaviour") or (), start=1):
        yield Promise(f"{name}.b{number}", section, "behaviour", str(text))
    for code, text in (entry.get("status") or {}).items():
        yield Promise(f"{name}.status.{code}", section, "status", str(text))
    yield from _leaves(f"{name}.query", section, "query", entry.get("query") or {})
    yield from _leaves(f"{name}.body", section, "body", entry.get("body") or {})
    response = entry.get("response") or {}
    for field in response.get("fields") or ():
        yield Promise(f"{name}.response.{field}", section, "response", str(field))
    for kind, actions in (response.get("events") or {}).items():
        for action in actions:
            yield Promise(f"{name}.response.events.{kind}.{action}", section, "response", f"{kind} event {action}")


def _leaves(prefix: str, section: str, kind: str, tree: Mapping[str, Any]) -> Iterator[Promise]:
    for key, value in tree.items():
        name = prefix if key == "_self" else f"{prefix}.{key}"
        if isinstance(value, Mapping):
            yield from _leaves(name, section, kind, value)
        else:
            yield Promise(name, section, kind, str(value))
