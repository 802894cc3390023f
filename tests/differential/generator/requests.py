"""Requests as SDKs send them: bodies whose fields are drawn from requests.txt. Pure."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

from tests.differential.generator.sequence import Command, quote_word
from tests.differential.generator.values import sections

Choices = tuple[tuple[str, ...], tuple[str, ...]]
"""JSON texts: the usual values, and the odd ones."""


@dataclass(frozen=True)
class Request(Command):
    """`verb` is the method and the path; each flag is a field with its value as JSON, or `rest` is the whole body."""

    @property
    def body(self) -> str:
        """The fields as one object; dots in their names lead into inner objects."""
        if not self.flags:
            return "".join(self.rest)
        whole: dict[str, Any] = {}
        for name, value in self.flags:
            *outer, last = name.split(".")
            place = whole
            for field in outer:
                place = place.setdefault(field, {})
            place[last] = json.loads(value)
        return json.dumps(whole)

    def filled(self, values: Mapping[str, str]) -> list[str]:
        """The method, the path and the body, with the values of their variables."""
        escaped = {name: json.dumps(value)[1:-1] for name, value in values.items()}
        return [*Command(self.verb).filled(values), *Command((self.body,)).filled(escaped)]

    def __str__(self) -> str:
        body = (self.body,) if self.body else ()
        return " ".join(("api", *map(quote_word, (*self.verb, *body))))


def _choices(values: str) -> Choices:
    usual, _, odd = f" {values}".partition(" | ")
    return _texts(usual), _texts(odd)


def _texts(values: str) -> tuple[str, ...]:
    found, values = [], values.strip()
    while values:
        _, end = json.JSONDecoder().raw_decode(values)
        found.append(values[:end])
        values = values[end:].lstrip()
    return tuple(found)


_SECTIONS = sections(Path(__file__).with_suffix(".txt").read_text())
ANY = [line.split(" ", 2) for line in _SECTIONS.pop("any")]
"""Whole requests: method, path, and a body or none."""
FIELDS: Mapping[str, Mapping[str, Choices]] = {
    kind: {name: _choices(values) for name, _, values in (line.partition(": ") for line in lines)}
    for kind, lines in _SECTIONS.items()
}
"""Each kind of body's fields with their values."""


def fields(kind: str, random: Random, *, odd: bool) -> dict[str, str]:
    """Some fields of such a body; one of them has an odd value if `odd`."""
    known = FIELDS[kind]
    usual = sorted(name for name, (choices, _) in known.items() if choices)
    names = random.sample(usual, random.randint(0, min(12, len(usual))))
    chosen = {name: random.choice(known[name][0]) for name in names}
    if odd:
        wrong = random.choice([name for name, (_, choices) in known.items() if choices])
        chosen = {name: value for name, value in chosen.items() if not name.startswith(f"{wrong}.")}
        chosen[wrong] = random.choice(known[wrong][1])
    return chosen
