"""How far an abandoned deployment has come with each service. Pure."""

from collections.abc import Collection, Mapping

import msgspec

from api.rules.specs.versiondigest import version_digest
from api.types.swarm import ServiceSpec
from api.types.takeover import PendingVerdict
from cli.swarm.deploy.plan import moves, replacement
from cli.swarm.deploy.plan.revert import has_same_tasks


class Extent(msgspec.Struct, kw_only=True):
    """Each set has names of services."""

    sent: set[str] = set()
    """Created or updated, also if the managers have rolled that back."""
    removed: set[str] = set()
    unsent: set[str] = set()
    """Still to be created, updated or removed. One may have the version of an earlier interrupted deployment."""
    changed_by_others: set[str] = set()
    successors: dict[str, list[str]] = {}
    """For each removed service, those that get its route, port or data."""


def find_extent(
    pending: PendingVerdict,
    planned: Mapping[str, ServiceSpec],
    present: Mapping[str, ServiceSpec],
    rolled_back: Collection[str],
) -> Extent:
    """
    Args:
        planned: all services of the revision.
        rolled_back: those whose update the managers have undone since the deployment began.
    """
    extent = Extent()
    before = {spec.name: spec for spec in pending.before}
    for name in sorted({*pending.found, *pending.changed}):
        if name in rolled_back:
            if name in pending.changed:
                extent.sent.add(name)
        elif name in pending.changed:
            _classify(extent, name, before.get(name), pending.found.get(name), planned.get(name), present.get(name))
        elif _digest(present.get(name)) != pending.found[name]:
            extent.changed_by_others.add(name)
    for name in extent.removed:
        old = before[name]
        heirs = [
            spec.name
            for spec in planned.values()
            if spec.name in pending.changed
            and (replacement.shares_entrance(old, spec) or replacement.shares_data(old, spec))
        ]
        if heirs:
            extent.successors[name] = heirs
    return extent


def _classify(
    extent: Extent,
    name: str,
    before: ServiceSpec | None,
    found_digest: str | None,
    planned: ServiceSpec | None,
    present: ServiceSpec | None,
) -> None:
    if present is None and planned is None:
        if before is not None:
            extent.removed.add(name)
    elif present == before:
        extent.unsent.add(name)
    elif _digest(present) == _digest(planned):
        extent.sent.add(name)
    elif _digest(present) == found_digest:
        extent.unsent.add(name)
        if found_digest != _digest(before):  # the interrupted deployment before this one has changed it
            (extent.removed if present is None else extent.sent).add(name)
    elif planned is None and before is not None and present is not None and has_same_tasks(before, present):
        extent.unsent.add(name)  # it has only got the labels with which it keeps its routes until its removal
    elif before is not None and present is not None and moves.has_only_other_priorities(before, present):
        extent.unsent.add(name)  # the same, until another service takes them over
    else:
        extent.changed_by_others.add(name)


def _digest(spec: ServiceSpec | None) -> str | None:
    return None if spec is None else version_digest(spec)
