"""Which records of locations to store, and when they expire. Pure."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labels import STACK_LABEL
from api.types.objects import Node, Service
from api.types.volumelocations import LOCATION_LABEL, DataLocation, Locations, location_id
from api.types.volumesets import VolumeSet
from base.clock import NS
from manager.data.locations import location_of
from manager.labels.definitions import stays_with_data
from manager.store.view import View

LOCATIONS_MAX: Final = 200
"""In one request."""
NAME_MAX: Final = 4096
UNUSED_NS: Final = 7 * 24 * 3600 * NS
"""A location to which no service refers is kept this long after its last deployment."""


def build_records(view: View, request: Locations) -> list[DataLocation]:
    """The records for what a deployment has found. Raises InvalidArgument."""
    if not 0 < len(request.stack) <= NAME_MAX or len(request.locations) > LOCATIONS_MAX:
        raise InvalidArgument(f"a request needs a stack's name, and can have up to {LOCATIONS_MAX} locations")
    records: dict[str, DataLocation] = {}
    for wanted in request.locations:
        if not 0 < len(wanted.name) <= NAME_MAX:
            raise InvalidArgument(f"the name of a location can have 1 to {NAME_MAX} characters")
        identifier = location_id(request.stack, wanted.name)
        stored = view.get(DataLocation, identifier)
        has_moved = stored is not None and stored.node_id != wanted.replaces
        node_id = stored.node_id if stored is not None and has_moved else wanted.node_id
        if view.get(Node, node_id) is None and not _is_known(view, stored, node_id):
            raise InvalidArgument(f"the location {wanted.name} names the node {node_id!r}, which is not in the swarm")
        record = stored or DataLocation(id=identifier, stack=request.stack, name=wanted.name, node_id=node_id)
        service = wanted.service or record.service  # clients before 0.6.0 send none
        records[identifier] = replace(record, service=service, node_id=node_id, shared=wanted.shared)
    return list(records.values())


def _is_known(view: View, stored: DataLocation | None, node_id: str) -> bool:
    """Data stays recorded on a node that has left, until it is restored or the node joins again."""
    if stored is not None and stored.node_id == node_id:
        return True
    return any(volume_set.node_id == node_id for volume_set in view.all(VolumeSet))


def first_used(view: View, services: Iterable[Service]) -> list[DataLocation]:
    """The records for the directories whose node a deployment has left to the scheduler, once a task has started."""
    records: dict[str, DataLocation] = {}
    for service in services:
        labels, slot = service.spec.labels, service.slots.get(1)
        stack, name = labels.get(STACK_LABEL, ""), labels.get(LOCATION_LABEL, "")
        if not stack or not name.startswith("/") or not stays_with_data(labels) or service.spec.mode.is_job:
            continue
        if slot is not None and view.get(Node, slot.home) is not None and location_of(view, labels) is None:
            identifier = location_id(stack, name)
            records[identifier] = DataLocation(id=identifier, stack=stack, name=name, node_id=slot.home)
    return list(records.values())


def find_expired(view: View, now: int) -> list[DataLocation]:
    """Those to which no service refers, and to which `docker service rollback` cannot return. The record of a
    removed service lasts as long as a node has its volumes."""
    specs = [spec for service in view.all(Service) for spec in (service.spec, service.previous_spec) if spec]
    used = {location_id(spec.labels.get(STACK_LABEL, ""), spec.labels.get(LOCATION_LABEL, "")) for spec in specs}
    old = (location for location in view.all(DataLocation) if location.meta.updated_at + UNUSED_NS < now)
    owners = {member.service for volume_set in view.all(VolumeSet) for member in volume_set.members}
    return [row for row in old if row.id not in used and (row.removed is None or row.name not in owners)]
