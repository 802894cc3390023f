"""The changes of a stack that would give data a second writer, and the order that avoids one. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final, NamedTuple

from api.types.labels import BACKUP, CANARY, VOLUMES
from api.types.lease import is_exclusive
from api.types.mountsharing import have_own_data, is_same_program, overlap, repository_of
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from api.wire import httplabels
from cli.swarm.deploy.model import STACK, Stack, StackService
from cli.swarm.deploy.sources import (
    Cluster,
    Data,
    gained,
    has_data,
    in_use,
    is_built,
    is_path,
    is_per_slot,
    mounts_of,
    names_of,
    shown,
    source_for_all_slots,
    written_data,
)
from cli.swarm.deploy.swarm import Deployed, replicas_of

_LOGS: Final = "/var/log/"
_DISPOSABLE: Final = (_LOGS, "/tmp/", "/var/tmp/", "/var/cache/")
"""Paths in a container at which no server keeps its database."""


class Findings(NamedTuple):
    refusals: list[str]
    warnings: list[str]


def second_writers(
    stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, left_running: Collection[str]
) -> Findings:
    """Why a service would write to data beside a service that has left the file, as after a rename."""
    found = Findings([], [])
    for service in stack.services:
        for name in sorted(left_running):
            new, old = gained(service, current, cluster), _used_by(current[name], cluster)
            taken = _among(new, old)
            if taken:
                found.refusals.append(
                    f"{service.spec.name}: {name} is not in the file, and still writes to {shown(taken[0].source)}. "
                    f"Deploy with --prune, or run docker service rm {name}"
                )
            elif nested := _overlapping(old, new):
                found.warnings.append(
                    f"{service.spec.name}: may write to the same files as {name}, which is not in the file and still "
                    f"writes to {shown(nested[0].source)}"
                )
    return found


def replicas_on_one_volume(
    stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, gone: Sequence[ServiceSpec]
) -> list[str]:
    """Why several replicas of a protected service would get the data that one replica has had to itself. `gone`: see
    `datachanges.predecessors`."""
    refusals = []
    for service in stack.services:
        spec, before = service.spec, current.get(service.spec.name)
        moves = spec.labels.get(VOLUMES) == "move"
        is_protected = moves or BACKUP in spec.labels or is_exclusive(spec.labels)
        # A rollback returns to sharing that has run before.
        if stack.is_rollback or not is_protected or spec.labels.get(SHARE_LABEL) == "true":
            continue
        if replicas_of(spec, before) < 2:
            continue
        common = [data for data in written_data(spec, 1, cluster) if not is_per_slot(spec, data.mount)]
        earlier = before.spec if before is not None else cluster.removed.get(spec.name)
        for owner in gone if earlier is None else [earlier, *gone]:
            replicas = replicas_of(owner, None)
            taken = _among(written_data(owner, replicas, cluster), common)
            per_slot = [data for data in taken if is_per_slot(owner, data.mount)]
            volumes = [data for data in taken if not is_path(data.place) and has_data(cluster, data.place)]
            if per_slot and replicas > 1:
                data = per_slot[0]
                remedy = f'For data per replica, write "{source_for_all_slots(owner, data.mount)}" in the file'
            elif volumes and moves and replicas == 1 and before is None:
                # The scheduler keeps replicas apart that are added later, but not those that are created together.
                data, remedy = volumes[0], "Deploy it with one replica first"
            else:
                continue
            refusals.append(
                f"{spec.name}: all its replicas would mount {shown(data.source)}, which has the data of one replica of "
                f'{owner.name}. {remedy}. If they may write at once, set the label {SHARE_LABEL}: "true"'
            )
            break
    return refusals


def other_writers(
    stack: Stack,
    current: Mapping[str, Deployed],
    cluster: Cluster,
    nodes: Mapping[str, Collection[str]],
    inactive: Collection[str] = (),
) -> Findings:
    """About the data that a service gets while one of another stack, or of a profile that is not enabled, writes to it.
    Stacks may share data on purpose, so only a second instance of the same server is refused.

    `nodes`: by service, those on which it may run.
    """
    others = [other for other in cluster.others if other.spec.name not in current or other.spec.name in inactive]
    found = Findings([], [])
    for service in stack.services:
        spec, new = service.spec, gained(service, current, cluster)
        if spec.labels.get(SHARE_LABEL) == "true":
            continue
        for other in others:
            old = in_use(other.spec, cluster)
            taken = _among(new, old)
            if not taken or other.nodes.isdisjoint(nodes[spec.name]):
                continue
            text = f"{spec.name}: writes to {shown(taken[0].source)}, which {other.spec.name} uses too"
            at_same_path = [data for data in taken if any(_is_same_mount(data, used) for used in old)]
            own = written_data(spec, 1, cluster)
            # A stored revision cannot get the label that would allow it.
            may_refuse = not stack.is_rollback and not have_own_data(own, old, _is_same_data)
            is_certain = may_refuse and _is_second_instance(spec, other.spec)
            if is_certain and any(not _is_external(data) and not _is_disposable(data) for data in at_same_path):
                found.refusals.append(
                    f"{text}. {_way_out(spec, other.spec)}. If both may write at once, give this service the label "
                    f'{SHARE_LABEL}: "true" in the file'
                )
            else:
                found.warnings.append(f"{text}. Two servers on the same files corrupt a database")
    return found


def _is_disposable(data: Data) -> bool:
    return f"{data.target}/".startswith(_DISPOSABLE) or f"{data.place}/".startswith(_LOGS)


def _is_same_data(one: Data, other: Data) -> bool:
    return not one.names.isdisjoint(other.names)


def _is_same_mount(one: Data, other: Data) -> bool:
    return one.target == other.target and _is_same_data(one, other)


def _is_second_instance(spec: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether it is a single server that already runs under another name. Web applications and services with replicas
    are made to run beside others."""
    if spec.mode.replicated is None or replicas_of(spec, None) > 1 or replicas_of(other, None) > 1:
        return False
    if httplabels.HOST in spec.labels or other.labels.get(SHARE_LABEL) == "true":
        return False
    if is_same_program(spec.task_template, other.task_template):
        return True
    # A build's image is named after its stack.
    has_same_image = repository_of(spec.task_template) == repository_of(other.task_template)
    return _key(spec) == _key(other) and (has_same_image or (is_built(spec) and is_built(other)))


def _key(spec: ServiceSpec) -> str:
    """The service's name in its Compose file."""
    return spec.name.removeprefix(f"{spec.labels.get(STACK, '')}_")


def _is_external(data: Data) -> bool:
    """With an external volume, the file says that the data belongs to someone else."""
    options = data.mount.volume_options
    return data.mount.type == "volume" and (options is None or STACK not in options.labels)


def _way_out(spec: ServiceSpec, other: ServiceSpec) -> str:
    removal = f"To replace that service, first run docker service rm {other.name}"
    stack = other.labels.get(STACK, "")
    if stack in ("", spec.labels.get(STACK)):
        return removal
    return f"To update that service, use the stack name {stack}. {removal}"


def order_handovers(stack: Stack, current: Mapping[str, Deployed], cluster: Cluster) -> list[str]:
    """Changes the stack so that a service gives data up before another one gets it. Returns why that is impossible."""
    handovers, refusals = [], []
    givers_of: dict[str, list[str]] = {}
    for old in stack.services:
        given_up = _given_up(old.spec, current, cluster)
        for new in stack.services:
            taken = _among(gained(new, current, cluster), given_up) if given_up and new is not old else []
            if not taken:
                continue
            text = f"{new.spec.name}: takes over {shown(taken[0].source)} from {old.spec.name}"
            if not replicas_of(old.spec, current[old.spec.name]):
                old.after = []  # a service that only stops needs none of its dependencies
            elif stack.is_rollback:
                # Its tasks can start beside the present version of a dependency, but not without one.
                old.after = [name for name in old.after if name not in stack.running]
            elif CANARY in old.spec.labels:
                refusals.append(
                    f"{text}, whose other tasks keep it during a canary. First deploy and promote that service alone"
                )
            givers_of.setdefault(new.spec.name, []).append(old.spec.name)
            handovers.append(text)
    if refusals or not handovers:
        return refusals
    named = {service.spec.name: service for service in stack.services}
    for name, earlier in givers_of.items():  # only now, so that none is dropped with the dependencies
        named[name].after = [*named[name].after, *earlier]
    try:
        order = TopologicalSorter({name: service.after for name, service in named.items()}).static_order()
        stack.services = [named[name] for name in order]
    except CycleError:
        return [f"{text}, which cannot be updated first. Scale that service to 0" for text in handovers]
    return []


def unselected_writers(stack: Stack, current: Mapping[str, Deployed], cluster: Cluster) -> list[str]:
    """Why a service would write beside one that gives the data up in the file, but is not part of this deployment."""
    refusals = []
    for old in stack.unselected:
        given_up = _given_up(old, current, cluster)
        for new in stack.services:
            if taken := _among(gained(new, current, cluster), given_up):
                refusals.append(
                    f"{new.spec.name}: takes over {shown(taken[0].source)} from {old.name}, which still writes to it. "
                    f"Also pass --service {_key(old)}"
                )
    return refusals


def _given_up(spec: ServiceSpec, current: Mapping[str, Deployed], cluster: Cluster) -> list[Data]:
    """The data to which a service writes now, and no longer with this spec."""
    before = current.get(spec.name)
    if before is None:
        return []
    replicas = replicas_of(spec, before)
    kept = names_of(written_data(spec, replicas, cluster)) if replicas else set()
    return [data for data in _used_by(before, cluster) if data.names.isdisjoint(kept)]


def _used_by(service: Deployed, cluster: Cluster) -> list[Data]:
    """Includes the data that only the old tasks of an unfinished update have."""
    return [data for spec in service.specs_in_use for data in in_use(spec, cluster)]


def givers(
    service: StackService, stack: Stack, current: Mapping[str, Deployed], cluster: Cluster
) -> dict[str, set[str]]:
    """For each service that stays and gives data up to this one: the sources of those mounts."""
    found = {}
    for old in stack.services:
        if old.spec.name == service.spec.name:
            continue
        given_up = _among(_given_up(old.spec, current, cluster), gained(service, current, cluster))
        sources = {data.mount.source for data in given_up}
        if sources and replicas_of(old.spec, current[old.spec.name]):
            # The other slots keep a template. The managers make a task wait for a slot that is scaled away.
            sources -= {mount.source for mount in mounts_of(old.spec) if not mount.read_only}
        if sources:
            found[old.spec.name] = sources
    return found


def successors(
    stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, removed: Iterable[str]
) -> dict[str, list[StackService]]:
    """For each of these present services that gives data up, the services that get it."""
    found = {}
    for name in removed:
        old = _used_by(current[name], cluster)
        heirs = [service for service in stack.services if _overlapping(old, gained(service, current, cluster))]
        if heirs:
            found[name] = heirs
    return found


def taken_over(service: StackService, current: Mapping[str, Deployed], cluster: Cluster) -> set[str]:
    """The volumes and paths to which the service begins to write, under each name that a spec has for them."""
    new = gained(service, current, cluster)
    earlier = [*(spec for other in current.values() for spec in other.specs_in_use), *cluster.removed.values()]
    old = [data for spec in earlier for data in _overlapping(in_use(spec, cluster), new)]
    return names_of(new) | {data.mount.source for data in (*new, *old)}


def _among(candidates: Iterable[Data], others: Iterable[Data]) -> list[Data]:
    names = names_of(others)
    return [data for data in candidates if not data.names.isdisjoint(names)]


def _overlapping(candidates: Iterable[Data], others: Iterable[Data]) -> list[Data]:
    """As `_among`, but also the directories that contain one of the others, or lie in one."""
    names = names_of(others)
    return [data for data in candidates if any(overlap(own, name) for own in data.names for name in names)]
