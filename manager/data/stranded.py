"""The data that an added replica has left on another node. Pure.

Clients have reached both replicas under one name, so that volume may have writes which the first replica lacks. It is
recorded when the replica is scaled away, and is a fault until the node reports that the data is gone.
"""

from collections.abc import Iterator, Mapping

from api.types.labelstate import SlotStatus
from api.types.objects import Service
from manager.data.places import written_places
from manager.data.records import record_of
from manager.data.replicas import has_declared_replicas
from manager.labels import disposable
from manager.labels.definitions import stays_with_data


def volumes_left_by(service: Service, slots: Mapping[int, SlotStatus], number: int) -> list[str]:
    """Return `SlotStatus.stranded_volumes` for a slot that is being scaled away."""
    slot = slots[number]
    first = min(slots.values(), key=lambda other: other.created_at)
    # Replicas that were created together have never had one copy, so theirs are caches or shards.
    if slot.created_at == first.created_at or slot.home in ("", first.home):
        return []
    return sorted(_lasting_volumes(service))


def iter_stranded_volumes(service: Service) -> Iterator[tuple[int, SlotStatus, str]]:
    """Yield each stranded volume with its slot, unless the user has accepted that replicas have their own data."""
    slots = {number: slot for number, slot in service.slots.items() if slot.stranded_volumes}
    if not slots or has_declared_replicas(service.spec, record_of(service)):
        return
    lasting = _lasting_volumes(service)
    in_use = {slot.home for slot in service.slots.values() if not slot.removed_at}
    for number, slot in sorted(slots.items()):
        if slot.home not in in_use:
            yield from ((number, slot, name) for name in slot.stranded_volumes if name in lasting)


def _lasting_volumes(service: Service) -> set[str]:
    """Return the volumes that have the same name in all replicas, and may not be lost."""
    spec = service.spec
    if not stays_with_data(spec.labels) or service.schedule is not None or spec.mode.replicated is None:
        return set()
    places = [place for place in written_places(spec) if place.is_local and place.name == place.mount.source]
    volumes = [place for place in places if place.mount.type == "volume" and "{{" not in place.name]
    return {place.name for place in volumes if not disposable.covers_path(spec.labels, place.target)}
