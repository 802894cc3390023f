"""Tells the data of a service from other data with the same name. Pure.

Standby copies and snapshots carry the origin of each volume and directory. They count as copies of a service's data
only if that is the present one.
"""

from collections.abc import Collection, Iterable, Mapping

from api.types.objects import Service
from api.types.volumeidentity import VolumeIdentity, origin_of_directory, origin_of_volume
from api.types.volumepeers import Snapshot
from api.types.volumesets import LeftOrigin, Member, VolumeSet
from manager.labels.backuppolicy import bind_sources
from manager.labels.volumelabels import volume_names
from manager.store.view import View


def origins_of_set(volume_set: VolumeSet) -> dict[str, str]:
    """Return the origins by volume name. A volume that its node has not reported has none."""
    return {
        name: volume_set.origins.get(name) or origin_of_volume(identity.created_ns)
        for name, identity in volume_set.identities.items()
    }


def origins_of_restored_volumes(volume_set: VolumeSet) -> dict[str, LeftOrigin]:
    """Return the origins that differ from a volume's creation time, also those of volumes that have left the set."""
    present = {
        name: LeftOrigin(created_ns=volume_set.identities[name].created_ns, origin=origin)
        for name, origin in volume_set.origins.items()
        if name in volume_set.identities
    }
    return volume_set.left_origins | present


def find_stored_origins(sets: Iterable[VolumeSet], identities: Mapping[str, VolumeIdentity]) -> dict[str, str]:
    """Return the origins that these sets have stored for these very volumes."""
    return {
        name: stored.origin
        for volume_set in sets
        for name, stored in origins_of_restored_volumes(volume_set).items()
        if name in identities and identities[name].created_ns == stored.created_ns
    }


def origins_of_slot(view: View, service: Service, slot: int) -> dict[str, str]:
    """Return the origins of what a replica mounts, by the names in a snapshot."""
    member = Member(service=service.spec.name, slot=slot)
    mounted = set(volume_names(service, slot))
    origins = {name: origin_of_directory(path) for name, path in bind_sources(service, slot).items()}
    for volume_set in view.all(VolumeSet):
        if member in volume_set.members:
            origins |= {name: origin for name, origin in origins_of_set(volume_set).items() if name in mounted}
    return origins


def has_data(names: Collection[str], origins: Mapping[str, str], name: str, origin: str) -> bool:
    """Return whether a copy with these volumes and origins has this data.

    Copies from releases before 0.6.0 have no origins, and the oldest records of them no names. What is unknown counts
    as a match, because a refusal would make such a copy useless.
    """
    if names and name not in names:
        return False
    return not origin or origins.get(name, origin) == origin


def is_superseded(snapshot: Snapshot, newer: Iterable[Snapshot], name: str) -> bool:
    """Return whether the snapshot has no origin for this name, and a newer one has.

    It was probably made of that newer one's data before an upgrade, so it must not pass for other data.
    """
    return name not in snapshot.origins and any(name in other.origins for other in newer)


def missing_in_standby(view: View, volume_set: VolumeSet) -> list[str]:
    """Return the volumes that a failover would leave empty, or would fill with other data."""
    standby = volume_set.standby
    if standby is None:
        return []
    mounted = set()
    for member in volume_set.members:
        if (service := view.service_named(member.service)) is not None:
            mounted.update(volume_names(service, member.slot))
    present = {name: origin for name, origin in origins_of_set(volume_set).items() if name in mounted}
    return [name for name, origin in present.items() if not has_data(standby.volumes, standby.origins, name, origin)]
