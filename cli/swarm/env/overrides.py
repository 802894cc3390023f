"""Whether a running stack was deployed with an override file. Pure.

Compose merges such a file by itself. It has the settings for development in most projects, and those for production in
some, so only the running services can tell which.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from api.types.swarm import ServiceSpec
from cli.swarm.deploy.values.fields import read_fields

_COMPLETED_BY_THE_SWARM: Final = ("Image", "Env", "Labels", "SecretID", "ConfigID", "UpdateConfig", "RollbackConfig")
"""Variables and labels are compared one by one instead."""


def count_settings(
    without: Iterable[ServiceSpec], merged: Iterable[ServiceSpec], live: Iterable[ServiceSpec]
) -> tuple[int, int]:
    """Returns how many of the settings that the override changes are live, and how many are as without it."""
    plain, overridden, running = (_flatten_stack(specs) for specs in (without, merged, live))
    changed = [path for path in plain.keys() | overridden.keys() if plain.get(path) != overridden.get(path)]
    with_override = sum(running.get(path) == overridden.get(path) for path in changed)
    return with_override, sum(running.get(path) == plain.get(path) for path in changed)


def find_unmatched(
    without: Iterable[ServiceSpec], merged: Iterable[ServiceSpec], live: Iterable[ServiceSpec]
) -> set[str]:
    """Returns the services that do not run with all the settings that the override changes."""
    plain, overridden, running = (_flatten_stack(specs) for specs in (without, merged, live))
    paths = plain.keys() | overridden.keys()
    return {path[0] for path in paths if overridden.get(path) not in (plain.get(path), running.get(path))}


def _flatten_stack(specs: Iterable[ServiceSpec]) -> dict[tuple[str, ...], object]:
    settings: dict[tuple[str, ...], object] = {}
    for spec in specs:
        settings |= _flatten(msgspec.to_builtins(spec), (spec.name,))
        settings |= {(spec.name, *field): text for field, text in read_fields(spec).items()}
    return settings


def _flatten(node: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], object]]:
    if isinstance(node, Mapping):
        for key, value in node.items():
            if key not in _COMPLETED_BY_THE_SWARM:
                yield from _flatten(value, (*path, key))
    elif isinstance(node, list):
        for position, value in enumerate(node):
            yield from _flatten(value, (*path, str(position)))
    elif node:
        yield path, node
