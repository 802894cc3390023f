"""The changes of a stack that would start a service without its data, or give its data a second writer. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from graphlib import CycleError, TopologicalSorter

from api.types.mountsharing import is_anonymous
from api.types.swarm import ServiceSpec
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.sources import (
    Cluster,
    changed_sources,
    is_path,
    mounts_of,
    repository_of,
    source_of,
    volume_names,
    written,
)
from cli.swarm.deploy.swarm import Deployed, replicas_of


def risks(stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, leaving: Collection[str]) -> list[str]:
    """Why services might start without their data, wherever they run. `leaving`: the present services that are no
    longer part of the stack."""
    names = {service.spec.name for service in stack.services}
    others = [current[name].spec for name in leaving]
    others += [spec for name, spec in cluster.removed.items() if name not in names]
    mounted = {name for service in stack.services for name in volume_names(service.spec, 1)}
    found = []
    for service in stack.services:
        before = current.get(service.spec.name)
        earlier = before.spec if before is not None else cluster.removed.get(service.spec.name)
        texts = [*service.risks, *_new_volumes(stack, service, before, cluster), *_changed(service, earlier, cluster)]
        if earlier is None or (before is None and not stack.is_rollback):
            texts += _renamed(service, others, mounted, cluster)
        elif before is not None and not stack.is_rollback:
            texts += _dropped(service, before, cluster)
        found += [f"{service.spec.name}: {text}" for text in texts]
    return found


def _new_volumes(stack: Stack, service: StackService, before: Deployed | None, cluster: Cluster) -> Iterator[str]:
    spec, replicas = service.spec, replicas_of(service.spec, before)
    used = volume_names(before.spec, replicas_of(before.spec, before)) if before is not None else set()
    writable = written(spec).values()
    # For a service that exists, `_changed` compares the volume with the one that it replaces.
    returns = stack.is_rollback and before is None and replicas > 0 and not spec.mode.is_job
    for name in sorted(volume_names(spec, replicas) - used):
        rows = [row for row in cluster.volumes if row.name == name]
        if not rows and name in service.external_volumes:
            yield f"no node has the external volume {name}. Create it with docker volume create"
        elif not rows and returns and name in writable:
            yield f"no node has its volume {name} any more"
        if name not in writable:
            continue
        for row in rows:
            for container in row.writers:
                yield f"container {container} on {row.node} still writes to volume {name}. Stop it first"


def _changed(service: StackService, earlier: ServiceSpec | None, cluster: Cluster) -> Iterator[str]:
    for old, new in changed_sources(service.spec, earlier):
        # To create the new volume beforehand is the choice to start empty.
        if _has_data(cluster, old) and not _copies(cluster, new):
            yield f"its data is in {_shown(old)}, but it would mount {_shown(new)}, which is empty"


def _dropped(service: StackService, before: Deployed, cluster: Cluster) -> Iterator[str]:
    """A client of release 0.2.0, or `docker stack deploy`, drops the mount of a kept anonymous volume. The task then
    has a new, empty one, which must not take the place of the data."""
    last = cluster.last_deployed.get(service.spec.name)
    if last is None:
        return
    mounted = {mount.source for spec in (before.spec, service.spec) for mount in mounts_of(spec)}
    own_mounts = (mount for mount in mounts_of(service.spec) if not is_anonymous(mount))
    chosen = {mount.target for mount in own_mounts if mount.source or mount.type != "volume"}
    for mount in filter(is_anonymous, mounts_of(last)):
        name = source_of(last, mount)
        if mount.source not in mounted and mount.target not in chosen and _has_data(cluster, name):
            yield (
                f"the last deployment kept {mount.target} in the volume {name}, but another client has given the task "
                "a new one since. Mount it there as an external volume, or remove it"
            )


def _renamed(
    service: StackService, leaving: list[ServiceSpec], mounted: Collection[str], cluster: Cluster
) -> Iterator[str]:
    """An anonymous volume is named after its service, so it does not follow a rename. `mounted`: the volumes that the
    stack goes on using."""
    spec = service.spec
    empty = {
        mount.target
        for mount in mounts_of(spec)
        if is_anonymous(mount) and not _has_data(cluster, source_of(spec, mount))
    }
    for other in leaving:
        if not service.build and repository_of(other) != repository_of(spec):
            continue  # another program
        for mount in filter(is_anonymous, mounts_of(other)):
            name = source_of(other, mount)
            if mount.target in empty and name not in mounted and _has_data(cluster, name):
                yield (
                    f"{other.name} has {mount.target} in the volume {name}, and this service would get an empty one. "
                    "To keep the data, mount that volume there as an external one"
                )


def _has_data(cluster: Cluster, source: str) -> bool:
    return any(not row.empty for row in _copies(cluster, source))


def _copies(cluster: Cluster, source: str) -> list[SwarmVolume]:
    return [row for row in (cluster.directories if is_path(source) else cluster.volumes) if row.name == source]


def _shown(source: str) -> str:
    return source if is_path(source) else f"volume {source}"


def second_writers(stack: Stack, current: Mapping[str, Deployed], left_running: Collection[str]) -> list[str]:
    """Why a service would write to data beside a service that has left the file, as after a rename."""
    found = []
    for service in stack.services:
        gained = _gained(service, current)
        for name in sorted(left_running):
            taken = gained & _in_use(current[name])
            if taken:
                found.append(
                    f"{service.spec.name}: {name} is not in the file, and still writes to {_shown(min(taken))}. "
                    f"Deploy with --prune, or run docker service rm {name}"
                )
    return found


def other_users(stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, leaving: Collection[str]) -> list[str]:
    """A warning for each volume that a service gets while one outside this deployment uses it, as after a stack was
    renamed. Stacks may share a volume on purpose, so this is no refusal."""
    if stack.is_rollback:
        return []
    known = {*leaving, *(service.spec.name for service in stack.services)}
    found = []
    for service in stack.services:
        for name in sorted(_gained(service, current) - {service.shared_volume}):
            users = {slot.partition(".")[0] for row in _copies(cluster, name) for slot in row.slots} - known
            if users:
                found.append(
                    f"{service.spec.name}: writes to volume {name}, which {min(users)} uses too. Two servers on one "
                    "volume corrupt a database"
                )
    return found


def order_handovers(stack: Stack, current: Mapping[str, Deployed]) -> list[str]:
    """Changes the stack so that a service gives data up before another one gets it. Returns why that is impossible."""
    handovers = []
    for old in stack.services:
        before = current.get(old.spec.name)
        given_up = _in_use(before) - set(written(old.spec).values()) if before is not None else set()
        if not given_up:
            continue
        for new in stack.services:
            taken = given_up & _gained(new, current)
            if taken:
                new.after = [*new.after, old.spec.name]
                handovers.append(f"{new.spec.name}: takes over {_shown(min(taken))} from {old.spec.name}")
    if not handovers:
        return []
    named = {service.spec.name: service for service in stack.services}
    try:
        order = TopologicalSorter({name: service.after for name, service in named.items()}).static_order()
        stack.services = [named[name] for name in order]
    except CycleError:
        return [f"{text}, which cannot be updated first. Scale that service to 0" for text in handovers]
    return []


def taken_over(stack: Stack, current: Mapping[str, Deployed]) -> set[str]:
    """The volumes and paths to which services begin to write, also as the templates that their specs have."""
    found = set()
    for service in stack.services:
        gained = _gained(service, current)
        found |= gained | {
            mount.source for mount in mounts_of(service.spec) if source_of(service.spec, mount) in gained
        }
    return found


def _gained(service: StackService, current: Mapping[str, Deployed]) -> set[str]:
    before = current.get(service.spec.name)
    if not service.spec.mode.on_each_node and not replicas_of(service.spec, before):
        return set()
    return set(written(service.spec).values()) - (_in_use(before) if before is not None else set())


def _in_use(service: Deployed) -> set[str]:
    """The data to which its tasks keep writing. A job ends by itself."""
    if service.spec.mode.is_job or not replicas_of(service.spec, None):
        return set()
    return set(written(service.spec).values())
