"""Finds values of running services that an unset variable would empty, as in a checkout without its `.env`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import service_name
from cli.swarm.deploy.swarm import Deployed, Json

_MARK: Final = re.compile(r"unset0variable0(\w+?)0end0")


def mark(variable: str) -> str:
    """A value by which Compose's output shows where the variable is used."""
    return f"unset0variable0{variable}0end0"


def refusals(stack: str, configs: Iterable[Json], current: Mapping[str, Deployed]) -> list[str]:
    """`configs`: the file, read with marks for the unset variables. `current`: the services to be updated."""
    found = []
    for config in configs:
        for key, service in config["services"].items():
            if (before := current.get(service_name(stack, key))) is None:
                continue
            for what, value, present in _values(service, before.spec):
                # A variable that is listed without a value passes the caller's on, and Compose does not warn.
                names = [what] if value is None else _emptied(str(value), present)
                found += [f"{before.spec.name}: {name} is not set, which would empty {what}" for name in names]
    return list(dict.fromkeys(found))


def _values(service: Json, spec: ServiceSpec) -> Iterator[tuple[str, object, str]]:
    """What each value is called, its form in the file, and the running service's value, unless that is empty."""
    container = spec.task_template.container_spec
    variables = dict(entry.partition("=")[::2] for entry in container.env)
    for name, value in (service.get("environment") or {}).items():
        if variables.get(name):
            yield name, value, variables[name].replace('{{"{{"}}', "{{")
    labels = (service.get("labels") or {}) | ((service.get("deploy") or {}).get("labels") or {})
    for name, value in labels.items():
        if present := spec.labels.get(name) or container.labels.get(name):
            yield f"the label {name}", value or "", present
    for key, words in (("command", container.args), ("entrypoint", container.command)):
        if service.get(key) and words:
            yield f"a part of its {key}", _joined(service[key]), _joined(words)


def _joined(words: Sequence[str] | str) -> str:
    return words if isinstance(words, str) else " ".join(words)


def _emptied(value: str, present: str) -> list[str]:
    """The variables of `value` that stand for something in `present`."""
    parts = _MARK.split(value)
    texts, names = parts[::2], parts[1::2]
    if not names or "".join(texts).split() == present.split():
        return []
    # With every other part unchanged, the difference is that of the variables.
    rest = present.removeprefix(texts[0]).removesuffix(texts[-1])
    if len(rest) != len(present) - len(texts[0]) - len(texts[-1]):
        return []
    for text in texts[1:-1]:
        if text not in rest:
            return []
        rest = rest[rest.index(text) + len(text) :]
    return names
