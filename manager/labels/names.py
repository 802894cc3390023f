"""Finds `shoal.*` labels that have no effect: misspelled names, and labels on the wrong kind of object. Pure.

Such objects are accepted, because programs may send them. They get a warning.
"""

from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from itertools import islice
from typing import Final

from api.rules.labels import httplabels, publishing, runoptions, secretenv
from api.types.labels import SSH
from api.types.swarm import ServiceSpec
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
SET_BY_SHOAL: Final = frozenset(
    {
        "shoal.backup.copy-of",
        "shoal.backup.snapshot",
        "shoal.client.role",
        "shoal.node",
        "shoal.selftest",
        SSH,
        "shoal.ssh.availability",
        "shoal.ssh.firewall",
        "shoal.ssh.stopping",
        "shoal.stack.file",
        "shoal.volumes.old-copy-of",
    }
)
"""The labels that Shoal itself gives to other objects."""
FAMILIES: Final = (publishing.PREFIX, runoptions.PREFIX, secretenv.PREFIX, *httplabels.FAMILIES)
"""Their own checks refuse unknown names."""
_ALIASES: Final = ((cron.ZONE, cron.TIMEZONE), (volumelabels.TIMEZONE, volumelabels.ZONE))
WARNINGS_MAX: Final = 10
_NAME_CHARACTERS: Final = 80


def is_service_label(name: str) -> bool:
    return name in NAMES or name.startswith(FAMILIES)


def find_warnings(spec: ServiceSpec) -> list[str]:
    """A sentence for each label without an effect."""
    return list(islice(_iter_warnings(spec), WARNINGS_MAX))


def object_warnings(kind: str, labels: Iterable[str]) -> list[str]:
    """As `find_warnings`, for anything but a service. `kind`: `secret`, `config`, `volume`, `container`, `network` or
    `node`."""
    return list(islice(_object_warnings(kind, labels), WARNINGS_MAX))


def _object_warnings(kind: str, labels: Iterable[str]) -> Iterator[str]:
    for name in filter(_is_ours, labels):
        if name in SET_BY_SHOAL or (name == FOLLOW and kind in ("secret", "config")):
            continue
        if name == FOLLOW:
            yield f"label {name} has no effect on a {kind}: set it on the new secret or config"
        elif is_service_label(name):
            yield f"label {name[:_NAME_CHARACTERS]} has no effect on a {kind}: it is a label of services"
        else:
            yield _describe_unknown("label", name)


def _iter_warnings(spec: ServiceSpec) -> Iterator[str]:
    for name in filter(_is_ours, spec.labels):
        if name == FOLLOW:
            yield f"label {name} has no effect on a service: set it on the new secret or config"
        elif not is_service_label(name):
            yield _describe_unknown("label", name)
    for name in filter(_is_ours, spec.task_template.container_spec.labels):
        if name not in spec.labels:
            yield (
                f"container label {name[:_NAME_CHARACTERS]} has no effect: it is a label of the service. Move it to "
                "deploy.labels in the stack file, or set it with --label"
                if is_service_label(name)
                else _describe_unknown("container label", name)
            )
    for mount in spec.task_template.container_spec.mounts:
        if mount.volume_options is not None:
            yield from _object_warnings("volume", sorted({*(mount.volume_options.labels or ())} - {*spec.labels}))
    for name, alias in _ALIASES:
        if name in spec.labels and spec.labels.get(alias, spec.labels[name]) != spec.labels[name]:
            yield f"label {alias} has no effect, because {name} names another time zone"


def _is_ours(name: str) -> bool:
    return name[: len(NAMESPACE)].lower() == NAMESPACE


def _describe_unknown(kind: str, name: str) -> str:
    name = name[:_NAME_CHARACTERS]
    known = [label.removeprefix(NAMESPACE) for label in sorted({*NAMES, FOLLOW})]
    near = get_close_matches(name[len(NAMESPACE) :].lower(), known, n=1)
    return f"unknown {kind} {name!r} has no effect" + (f": did you mean {NAMESPACE}{near[0]}?" if near else "")
