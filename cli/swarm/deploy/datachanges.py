"""A deployment or rollback after which a stack no longer uses data that it uses now. Pure.

It is refused if the program that has the data would go on with an empty or an outdated copy. Where that is not
certain, the user gets a warning that names the data.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from api.types.mountsharing import is_anonymous, overlap, repository_of
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import IMAGE_ID, Stack, StackService
from cli.swarm.deploy.sources import Cluster, Data, copies_of, has_data, is_path, names_of, shown, written_data
from cli.swarm.deploy.swarm import Deployed


class Findings(NamedTuple):
    risks: list[str]
    warnings: list[str]


class _Left(NamedTuple):
    """Data that exists, and that its service gives up."""

    owner: ServiceSpec
    data: Data


def check(stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, leaving: Collection[str]) -> Findings:
    """`leaving`: the present services that are no longer part of the stack."""
    planned = {service.spec.name: service.spec for service in stack.services}
    staying = {name: service.spec for name, service in current.items() if name not in leaving} | planned
    still_used = names_of(data for spec in staying.values() for data in _data(spec, cluster))
    used_now = names_of(data for service in current.values() for data in _data(service.spec, cluster))
    # After `docker stack rm`, the services of the last deployment are the ones that have the data.
    gone = [current[name].spec for name in leaving]
    gone += [spec for name, spec in cluster.removed.items() if name in cluster.last_deployed and name not in planned]
    of_others = [
        _Left(spec, data)
        for spec in gone
        for data in _data(spec, cluster)
        if data.names.isdisjoint(still_used) and has_data(cluster, data.place)
    ]
    found = Findings([], [])
    for service in stack.services:
        spec, before = service.spec, current.get(service.spec.name)
        earlier = before.spec if before is not None else cluster.removed.get(spec.name)
        old, new = _data(earlier, cluster) if earlier is not None else [], _data(spec, cluster)
        begun = _without(new, old)
        own = [_Left(earlier or spec, data) for data in _without(old, new) if has_data(cluster, data.place)]
        for left in own:
            successor = _own_successor(left.data, begun, only_data=len(old) == len(new) == 1)
            if successor is not None:
                _judge(stack, service, left, successor, cluster, found)
            elif left.data.names.isdisjoint(still_used):
                text = f"no longer writes to {shown(left.data.source)}, which keeps the data of {left.data.target}"
                found.warnings.append(f"{spec.name}: {text}")
        for left in of_others:
            # A service that returns to its earlier data may replace a present one that has newer data.
            for successor in new if before is None and left.owner.name in current else begun:
                if successor.names.isdisjoint(used_now) and _may_replace(
                    service, successor, left, only_data=len(new) == 1
                ):
                    _judge(stack, service, left, successor, cluster, found)
    return found


def _data(spec: ServiceSpec, cluster: Cluster) -> list[Data]:
    """Of the first replica. Only the nodes' own disks can be asked whether they have data."""
    return [data for data in written_data(spec, 1, cluster) if data.is_local]


def _without(candidates: Sequence[Data], others: Sequence[Data]) -> list[Data]:
    names = names_of(others)
    return [data for data in candidates if data.names.isdisjoint(names)]


def _own_successor(old: Data, begun: Sequence[Data], *, only_data: bool) -> Data | None:
    """The data that takes its place in the same service: at the same path, or else above or below it."""
    ranked = sorted(begun, key=lambda data: data.target != old.target)
    return next((data for data in ranked if only_data or overlap(data.target, old.target)), None)


def _may_replace(service: StackService, new: Data, left: _Left, *, only_data: bool) -> bool:
    return overlap(new.target, left.data.target) or (only_data and _has_same_image(service, left.owner))


def _has_same_image(service: StackService, other: ServiceSpec) -> bool:
    return repository_of(service.spec.task_template) == repository_of(other.task_template)


def _is_built(spec: ServiceSpec) -> bool:
    return spec.task_template.pinned_image is not None or IMAGE_ID in spec.task_template.container_spec.labels


def _judge(stack: Stack, service: StackService, left: _Left, new: Data, cluster: Cluster, found: Findings) -> None:
    name, old = service.spec.name, left.data
    is_own = left.owner.name == name
    # A build's image is named after its service, so it does not show a rename.
    is_same_program = is_own or _has_same_image(service, left.owner) or (service.build and _is_built(left.owner))
    whose = "its data" if is_own else f"the data of {left.owner.name}"
    text = f"{name}: {whose} is in {shown(old.source)}, but it would mount {shown(new.source)}"
    if not copies_of(cluster, new.place):
        if is_same_program:
            found.risks.append(f"{text}, which is empty. {_remedy(stack, old, new)}")
        else:
            found.warnings.append(f"{text}, which is empty")
    elif not has_data(cluster, new.place):
        # To create the new volume beforehand is the choice to start empty.
        found.warnings.append(f"{text}, which is empty")
    elif stack.is_rollback and is_same_program and not is_path(new.place):
        # Directories often hold a release's files, to which a rollback is meant to return.
        found.risks.append(f"{text}, which lacks what was written since. {_remedy(stack, old, new)}")
    else:
        found.warnings.append(f"{text}, which has other files. Whatever you have not copied there stays behind")


def _remedy(stack: Stack, old: Data, new: Data) -> str:
    if stack.is_rollback:
        return f"To keep the data, deploy the earlier version from a Compose file that mounts {shown(old.source)}"
    if is_anonymous(old.mount):
        return "To keep the data, mount that volume as an external one"
    if is_path(old.place) or is_path(new.place):
        return f"To keep the data, mount {shown(old.source)} again, or stop the service and move the files"
    return f"To keep the data, give the volume name: {old.source} in the file"
