"""The volumes that no label protects. Their services may start anywhere, as in Docker. Pure."""

from typing import Final

from msgspec.structs import replace

from api.types.labelstate import SlotStatus
from api.types.mountsharing import volumes_of_all_replicas, writable_local_volumes
from api.types.objects import Service
from api.types.volumelocations import LOCATION_LABEL
from manager.labels.definitions import stays_with_data, volume_policy
from manager.labels.volumelabels import volume_names

NODES_MAX: Final = 5
"""For each volume that a slot has left behind."""


def may_start_without_its_volumes(service: Service) -> bool:
    return _may_miss_data(service) and not volume_policy(service.spec.labels)


def reports_left_volumes(service: Service, slot: SlotStatus) -> bool:
    """A label that a user adds accepts the slot's present data. One that it had from the start cannot have: the slot
    may have missed a volume that no label protected."""
    if stays_with_data(service.spec.labels):
        return slot.always_stays and _may_miss_data(service)
    return may_start_without_its_volumes(service)


def _may_miss_data(service: Service) -> bool:
    """A global service's task belongs to its node, a job's task has no successor that needs its data, and a location
    is the copy that a deployment has chosen, if all nodes have responded to it."""
    if service.spec.mode.replicated is None or service.schedule is not None:
        return False
    return LOCATION_LABEL not in service.spec.labels or (service.data is not None and service.data.is_unconfirmed)


def written_volumes(service: Service, number: int, *, with_shared_names: bool = True) -> list[str]:
    """The slot's writable local volumes. Several replicas with one volume name usually keep a cache on each node."""
    template = service.spec.task_template
    mounts = template.container_spec.mounts
    sources = set(writable_local_volumes(mounts))
    if not with_shared_names:
        sources -= {mount.source for mount in volumes_of_all_replicas(mounts)}
    container = replace(template.container_spec, mounts=[mount for mount in mounts if mount.source in sources])
    return volume_names(service, number, replace(template, container_spec=container))


def with_left_volumes(service: Service, number: int, slot: SlotStatus, new_home: str) -> SlotStatus:
    """The slot once its task has started on another node than its home."""
    if not may_start_without_its_volumes(service):
        return slot
    is_alone = sum(not other.removed_at for other in service.slots.values()) <= 1
    left = dict(slot.left_volumes)
    for name in written_volumes(service, number, with_shared_names=is_alone):
        nodes = dict.fromkeys([*left.get(name, ()), slot.home])
        left[name] = [node_id for node_id in nodes if node_id != new_home][:NODES_MAX]
    return replace(slot, left_volumes=left)
