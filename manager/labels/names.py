"""Finds `shoal.*` labels that have no effect: misspelled names, and service labels on containers. Pure.

Such specs are accepted, because programs may send them. They get a warning.
"""

from __future__ import annotations

from collections.abc import Iterator
from difflib import get_close_matches
from itertools import islice
from typing import Final

from api.types.swarm import ServiceSpec
from api.wire import httplabels, publishing, runoptions
from manager.cron import schedule as cron
from manager.labels import canary, volumelabels
from manager.labels.definitions import FOLLOW
from manager.labels.validate import SERVICE_LABELS

NAMESPACE: Final = "shoal."
NAMES: Final = frozenset(
    {
        *(label.name for label in SERVICE_LABELS if not label.name.endswith(".")),
        *(cron.ZONE, cron.TIMEZONE, cron.OVERLAP, cron.MISSED, canary.PROMOTE),
        *httplabels.NAMES,
        *volumelabels.NAMES,
    }
)
"""The labels of services, apart from the next."""
_FAMILIES: Final = (publishing.PREFIX, runoptions.PREFIX)
"""Their own checks refuse unknown names."""
_ALIASES: Final = ((cron.ZONE, cron.TIMEZONE), (volumelabels.TIMEZONE, volumelabels.ZONE))
WARNINGS_MAX: Final = 10
_NAME_CHARACTERS: Final = 80


def is_service_label(name: str) -> bool:
    return name in NAMES or name.startswith(_FAMILIES)


def warnings(spec: ServiceSpec) -> list[str]:
    """A sentence for each label without an effect."""
    return list(islice(_warnings(spec), WARNINGS_MAX))


def _warnings(spec: ServiceSpec) -> Iterator[str]:
    for name in filter(_is_ours, spec.labels):
        if name == FOLLOW:
            yield f"label {name} has no effect on a service: set it on the new secret or config"
        elif not is_service_label(name):
            yield _unknown("label", name)
    for name in filter(_is_ours, spec.task_template.container_spec.labels):
        if name not in spec.labels:
            yield (
                f"container label {name[:_NAME_CHARACTERS]} has no effect: it is a label of the service. Move it to "
                "deploy.labels in the stack file, or set it with --label"
                if is_service_label(name)
                else _unknown("container label", name)
            )
    for name, alias in _ALIASES:
        if name in spec.labels and spec.labels.get(alias, spec.labels[name]) != spec.labels[name]:
            yield f"label {alias} has no effect, because {name} names another time zone"


def _is_ours(name: str) -> bool:
    return name[: len(NAMESPACE)].lower() == NAMESPACE


def _unknown(kind: str, name: str) -> str:
    name = name[:_NAME_CHARACTERS]
    known = [each.removeprefix(NAMESPACE) for each in sorted(NAMES)]
    near = get_close_matches(name[len(NAMESPACE) :].lower(), known, n=1)
    return f"unknown {kind} {name!r} has no effect" + (f": did you mean {NAMESPACE}{near[0]}?" if near else "")
