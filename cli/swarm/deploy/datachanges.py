"""A deployment or rollback after which a stack no longer uses data that it uses now. Pure.

It is refused if the program that has the data would go on with an empty or an outdated copy. Where that is not
certain, the user gets a warning that names the data.
"""

from __future__ import annotations

import functools
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from api.types.mountsharing import is_anonymous, overlap, repository_of
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.sources import (
    Cluster,
    Data,
    build_of,
    copies_of,
    data_of_slots,
    has_data,
    is_built,
    is_path,
    is_per_slot,
    mounts_of,
    names_of,
    shown,
    slots_of,
    source_for_all_slots,
    written_data,
)
from cli.swarm.deploy.swarm import Deployed, replicas_of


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
    still_used = names_of(
        data
        for name, spec in staying.items()
        for data in written_data(spec, replicas_of(spec, current.get(name)), cluster)
    )
    used_now = names_of(data for service in current.values() for data in _of_all_slots(service.spec, cluster))
    gone = predecessors(stack, current, cluster, leaving)

    @functools.cache
    def unclaimed(slot: int) -> list[_Left]:
        return _left_by(gone, slot, still_used, cluster) + _given_up(stack, current, slot, still_used, cluster)

    found = Findings([], [])
    for service in stack.services:
        spec, before = service.spec, current.get(service.spec.name)
        earlier = before.spec if before is not None else cluster.removed.get(spec.name)
        of_service = Findings([], [])
        for slot in slots_of(replicas_of(spec, before) or replicas_of(earlier or spec, None)):
            of_slot = Findings([], [])
            old = _earlier_data(earlier, slot, cluster) if earlier is not None else []
            new = _data(spec, slot, cluster)
            begun = _without(new, old)
            own = [_Left(earlier or spec, data) for data in _without(old, new) if has_data(cluster, data.place)]
            for left in own:
                successor = _own_successor(left.data, begun, only_data=len(old) == len(new) == 1)
                if successor is not None:
                    _judge(stack, service, left, successor, cluster, of_slot)
                elif left.data.names.isdisjoint(still_used):
                    text = f"no longer writes to {shown(left.data.source)}, which keeps the data of {left.data.target}"
                    of_slot.warnings.append(f"{spec.name}: {text}")
            for left in unclaimed(slot):
                if left.owner.name == spec.name:
                    continue
                # A service that returns to its earlier data may replace a present one that has newer data.
                for successor in new if before is None and left.owner.name in current else begun:
                    is_free = successor.names.isdisjoint(used_now) or _is_of_other_slot(left, successor, cluster)
                    if is_free and _may_replace(service, successor, left, only_data=len(new) == 1):
                        _judge(stack, service, left, successor, cluster, of_slot)
            # The remedy covers all slots, so the reasons of one are enough.
            if not of_service.risks:
                of_service.risks.extend(of_slot.risks)
            of_service.warnings.extend(of_slot.warnings)
        found.risks.extend(of_service.risks)
        found.warnings.extend(dict.fromkeys(of_service.warnings))
    return found


def predecessors(
    stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, leaving: Collection[str]
) -> list[ServiceSpec]:
    """The services that are no longer part of the stack, and whose data another one may take over."""
    planned = {service.spec.name for service in stack.services}
    gone = [current[name].spec for name in leaving]
    # After `docker stack rm`, the services of the last deployment are the ones that have the data.
    gone += [spec for name, spec in cluster.removed.items() if name in cluster.last_deployed and name not in planned]
    return gone


def _left_by(gone: Sequence[ServiceSpec], slot: int, still_used: set[str], cluster: Cluster) -> list[_Left]:
    return [
        _Left(spec, data)
        for spec in gone
        for data in _earlier_data(spec, slot, cluster)
        if data.names.isdisjoint(still_used) and has_data(cluster, data.place)
    ]


def _given_up(
    stack: Stack, current: Mapping[str, Deployed], slot: int, still_used: set[str], cluster: Cluster
) -> list[_Left]:
    """The data of services that stay with another program, or with nothing at its path."""
    found = []
    for service in stack.services:
        before = current.get(service.spec.name)
        if before is None:
            continue
        mounts = mounts_of(service.spec) if _has_same_image(service, before.spec) else []
        for left in _left_by([before.spec], slot, still_used, cluster):
            if not any(overlap(mount.target, left.data.target) for mount in mounts):
                found.append(left)
    return found


def _data(spec: ServiceSpec, slot: int, cluster: Cluster) -> list[Data]:
    """Only the nodes' own disks can be asked whether they have data."""
    return [data for data in data_of_slots(spec, [slot], cluster) if data.is_local]


def _earlier_data(spec: ServiceSpec, slot: int, cluster: Cluster) -> list[Data]:
    """A slot that the service does not have now may have left data, but only under a name of its own."""
    exists = slot in slots_of(replicas_of(spec, None))
    return [data for data in _data(spec, slot, cluster) if exists or is_per_slot(spec, data.mount)]


def _of_all_slots(spec: ServiceSpec, cluster: Cluster) -> list[Data]:
    return written_data(spec, replicas_of(spec, None), cluster)


def _is_of_other_slot(left: _Left, new: Data, cluster: Cluster) -> bool:
    """Whether `new` is what another replica of the owner has at the same mount."""
    if not is_per_slot(left.owner, left.data.mount):
        return False
    siblings = (data for data in _of_all_slots(left.owner, cluster) if data.mount == left.data.mount)
    return not new.names.isdisjoint(names_of(siblings))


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


def _is_same_build(spec: ServiceSpec, other: ServiceSpec) -> bool:
    """A build's image is named after its service, so its name does not show a rename. Its ID or its settings do."""
    if not (is_built(spec) and is_built(other)):
        return False
    if build_of(spec) == build_of(other):
        return True
    one, two = spec.task_template.container_spec, other.task_template.container_spec
    if (one.command, one.args) != (two.command, two.args):
        return False
    if one.command or one.args:
        return True
    # The deployment that renames a service may also change a value, or add a variable.
    names, other_names = _variable_names(one.env), _variable_names(two.env)
    shared = names & other_names
    if shared and shared in (names, other_names):
        return True
    return len(shared) > max(len(names), len(other_names)) / 2


def _variable_names(variables: Iterable[str]) -> set[str]:
    return {variable.partition("=")[0] for variable in variables}


def _judge(stack: Stack, service: StackService, left: _Left, new: Data, cluster: Cluster, found: Findings) -> None:
    name, old = service.spec.name, left.data
    is_own = left.owner.name == name
    is_same_program = is_own or _has_same_image(service, left.owner) or _is_same_build(service.spec, left.owner)
    whose = "its data" if is_own else f"the data of {left.owner.name}"
    text = f"{name}: {whose} is in {shown(old.source)}, but it would mount {shown(new.source)}"
    if not copies_of(cluster, new.place):
        # At an unrelated path, the new volume may have another purpose.
        if is_same_program and overlap(new.target, old.target):
            found.risks.append(f"{text}, which is empty. {_remedy(stack, left, new)}")
        else:
            found.warnings.append(f"{text}, which is empty")
    elif not has_data(cluster, new.place):
        # To create the new volume beforehand is the choice to start empty.
        found.warnings.append(f"{text}, which is empty")
    elif is_same_program and _is_of_other_slot(left, new, cluster):
        found.risks.append(f"{text}, which belongs to another replica. {_remedy(stack, left, new)}")
    elif stack.is_rollback and is_same_program and not is_path(new.place):
        # Directories often hold a release's files, to which a rollback is meant to return.
        found.risks.append(f"{text}, which lacks what was written since. {_remedy(stack, left, new)}")
    else:
        found.warnings.append(f"{text}, which has other files. Whatever you have not copied there stays behind")


def _remedy(stack: Stack, left: _Left, new: Data) -> str:
    old = left.data
    source = source_for_all_slots(left.owner, old.mount)
    if stack.is_rollback:
        return f"To keep the data, deploy the earlier version from a Compose file that mounts {shown(source)}"
    if is_anonymous(old.mount):
        if source != old.source and replicas_of(left.owner, None) > 1:
            return f'To keep the data, mount an external volume with name: "{source}"'
        return "To keep the data, mount that volume as an external one"
    if is_path(old.place) or is_path(new.place):
        return f"To keep the data, mount {shown(source)} again, or stop the service and move the files"
    name = source if source == old.source else f'"{source}"'  # YAML needs quotes around a template
    return f"To keep the data, give the volume name: {name} in the file"
