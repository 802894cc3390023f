"""Compares the code with `pinned.txt`."""

from pathlib import Path
from typing import NamedTuple

import msgspec

from api.types.base import Api, Spec
from tests.wirenames import formats, schema, source

FILE = Path(__file__).with_name("pinned.txt")
JSON = "json "


class Difference(NamedTuple):
    missing: list[str]
    """Pinned, and changed or removed since."""
    added: list[str]
    classes: set[type]
    """The classes that are reachable from a format."""


def read() -> set[str]:
    return set(FILE.read_text().splitlines())


def structs() -> set[type[msgspec.Struct]]:
    values = (value for module in source.modules() for value in vars(module).values())
    return {value for value in values if isinstance(value, type) and issubclass(value, msgspec.Struct)}


def difference(pinned: set[str]) -> Difference:
    types = schema.compare(formats.roots(), pinned)
    lines = types.lines | set(formats.names())
    # Bodies of the HTTP API have no root. Each is pinned as a set of keys, which some struct must still have.
    bodies = [struct for struct in structs() - types.classes if _is_api_body(struct)]
    present = [set(body.__struct_encode_fields__) for body in bodies]
    recorded = {line: set(line.split()[1:]) for line in pinned if line.startswith(JSON)}
    everywhere = present + [set(struct.__struct_encode_fields__) for struct in types.classes & structs()]
    lines |= {line for line, keys in recorded.items() if any(keys <= field_names for field_names in everywhere)}
    lines |= {JSON + " ".join(sorted(keys)) for keys in present if keys}
    return Difference(sorted(types.missing | (pinned - lines)), sorted(lines - pinned), types.classes)


def _is_api_body(kind: type[msgspec.Struct]) -> bool:
    named = not kind.__struct_config__.array_like
    return named and (issubclass(kind, Api | Spec) or kind.__module__.startswith("api.types."))
