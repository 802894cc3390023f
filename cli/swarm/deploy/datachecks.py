"""The changes of a stack that would start a service without its data. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from api.types.mountsharing import is_anonymous, repository_of
from api.types.swarm import ServiceSpec
from cli.swarm.deploy import datachanges
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.sources import (
    Cluster,
    has_data,
    mounts_of,
    slots_of,
    source_for_all_slots,
    source_of,
    volume_names,
    written_data,
)
from cli.swarm.deploy.swarm import Deployed, replicas_of


def check(
    stack: Stack,
    current: Mapping[str, Deployed],
    cluster: Cluster,
    leaving: Collection[str],
    *,
    is_restore: bool = False,
) -> datachanges.Findings:
    """Why services might start without their data, wherever they run. `leaving`: the present services that are no
    longer part of the stack."""
    names = {service.spec.name for service in stack.services}
    # The name of a renamed service may stay in the file, for another program.
    others = [service.spec for name, service in current.items() if name in leaving or name in names]
    others += [spec for name, spec in cluster.removed.items() if name not in names]
    mounted: set[str] = set()
    for service in stack.services:
        mounted |= volume_names(service.spec, replicas_of(service.spec, current.get(service.spec.name)))
    found = []
    for service in stack.services:
        before = current.get(service.spec.name)
        earlier = before.spec if before is not None else cluster.removed.get(service.spec.name)
        texts = [*service.risks, *_new_volumes(stack, service, before, cluster)]
        if earlier is None or (before is None and not stack.is_rollback):
            texts += _renamed(service, others, mounted, cluster)
        elif before is not None and not stack.is_rollback:
            texts += _dropped(service, before, cluster)
        found += [f"{service.spec.name}: {text}" for text in texts]
    changes = datachanges.check(stack, current, cluster, leaving)
    if is_restore:  # the version that has just failed must not stay because it has written to its new volume
        return datachanges.Findings(found, changes.risks + changes.warnings)
    # One reason is enough for a service, and those above are the more specific ones.
    refused = {text.partition(": ")[0] for text in found}
    found += [text for text in changes.risks if text.partition(": ")[0] not in refused]
    return datachanges.Findings(found, changes.warnings)


def _new_volumes(stack: Stack, service: StackService, before: Deployed | None, cluster: Cluster) -> Iterator[str]:
    spec, replicas = service.spec, replicas_of(service.spec, before)
    used = volume_names(before.spec, replicas_of(before.spec, before)) if before is not None else set()
    writable = {data.source for data in written_data(spec, replicas, cluster)}
    # For a service that exists, `datachanges` compares the volume with the one that it replaces.
    returns = stack.is_rollback and before is None and replicas > 0 and not spec.mode.is_job
    for name in sorted(volume_names(spec, replicas) - used):
        rows = [row for row in cluster.volumes if row.name == name]
        if not rows and name in service.external_volumes:
            yield f"no node has the external volume {name}. Create it with docker volume create"
        elif not rows and returns and name in writable:
            yield f"no node has its volume {name} any more. Restore it with shoal volume restore"
        if name not in writable:
            continue
        for row in rows:
            for container in row.writers:
                yield f"container {container} on {row.node} still writes to volume {name}. Stop it first"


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
        if mount.source not in mounted and mount.target not in chosen and has_data(cluster, name):
            yield (
                f"the last deployment kept {mount.target} in the volume {name}, but another client has given the task "
                "a new one since. Mount it there as an external volume, or remove it"
            )


def _renamed(
    service: StackService, others: list[ServiceSpec], mounted: Collection[str], cluster: Cluster
) -> Iterator[str]:
    """An anonymous volume is named after its service, so it does not follow a rename. `mounted`: the volumes that the
    stack goes on using."""
    spec = service.spec
    empty = {
        mount.target
        for mount in mounts_of(spec)
        if is_anonymous(mount) and not has_data(cluster, source_of(spec, mount))
    }
    for other in others:
        if not service.build and repository_of(other.task_template) != repository_of(spec.task_template):
            continue  # another program
        for mount in filter(is_anonymous, mounts_of(other)):
            names = dict.fromkeys(source_of(other, mount, slot) for slot in slots_of(replicas_of(other, None)))
            # Replicas that the new service does not have leave their data behind, as when it is scaled down.
            needed = list(names)[: max(replicas_of(spec, None), 1)]
            left = [name for name in needed if name not in mounted and has_data(cluster, name)]
            if mount.target not in empty or not left:
                continue
            remedy = "mount that volume there as an external one"
            if len(names) > 1:
                remedy = f'mount an external volume with name: "{source_for_all_slots(other, mount)}" there'
            yield (
                f"{other.name} has {mount.target} in the volume {left[0]}, and this service would get an empty one. "
                f"To keep the data, {remedy}"
            )
