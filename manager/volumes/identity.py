"""Compares the store's record of each set with what the nodes report. Pure.

A node is believed about its own volumes. Another node's copy becomes current without a user only if its claim has the
set's ID, which a node learns only by having held the data.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.volumes.volumenames import old_copy_name
from api.types.objects import Node
from api.types.volumeidentity import Claim, Inventory, Member, describe_mismatch
from api.types.volumeorders import ClaimOrder
from api.types.volumesets import OtherCopy, Phase, TransferKind, VolumeSet
from base.clock import NS
from manager.data import origins
from manager.data.membership import left_volumes, services_of, slot_volumes
from manager.data.places import SLOTS_MAX
from manager.data.records import is_remembered
from manager.labels.definitions import stays_with_data, volume_policy
from manager.replication import claims as member_claims
from manager.replication import memberships
from manager.store.view import View
from manager.volumes import transfers
from manager.volumes.targets import is_ready

Inventories = Mapping[str, Inventory]
"""By node ID. Only the leader has them, in memory."""

OTHER_COPIES_MAX: Final = 10
_ID: Final = re.compile(r"[0-9a-z]{1,64}")
_TIME_MAX: Final = 1 << 62


def claim_order(view: View, volume_set: VolumeSet) -> ClaimOrder:
    claim = Claim(
        set_id=volume_set.id,
        members=volume_set.members,
        epoch=volume_set.epoch,
        in_use=any(
            view.service_named(member.service) is not None or is_remembered(view, member.service)
            for member in volume_set.members
        ),
        stays=volume_set.stays,
        membership=volume_set.membership,
    )
    identities = volume_set.identities if volume_set.members else {}
    return ClaimOrder(claim=claim, volumes=volume_set.volumes, identities=identities, version=_version_of(volume_set))


def _version_of(volume_set: VolumeSet) -> str:
    """Changes with everything that an earlier inventory cannot answer."""
    unwanted = volume_set.standby.unwanted_since if volume_set.standby is not None else 0
    return f"{volume_set.epoch} {unwanted} {' '.join(volume_set.volumes)}"


def current_inventory(volume_set: VolumeSet, inventories: Inventories) -> Inventory | None:
    """Of the node with the current copy, if it was made after the last change of the set."""
    inventory = inventories.get(volume_set.node_id)
    return inventory if inventory is not None and inventory.seen.get(volume_set.id) == _version_of(volume_set) else None


def verify_identities(view: View, volume_set: VolumeSet, inventories: Inventories, now: int) -> VolumeSet:
    """The set with the identities of its volumes, and with what is wrong with them."""
    inventory, transfer = current_inventory(volume_set, inventories), volume_set.transfer
    # After the copying phase, a transfer itself replaces volumes, which would look like a loss.
    if inventory is None or (transfer is not None and transfer.phase is not Phase.COPYING):
        return volume_set
    volume_set = _catch_up_with_node(volume_set, inventory)
    services = [service for service, _ in services_of(view, volume_set)]
    falls_back = bool(services) and not any(stays_with_data(service.spec.labels) for service in services)
    identities, missing, mounts = {}, {}, None
    removed: set[str] = set()
    for name in volume_set.volumes:
        reported, expected = inventory.volumes.get(name), volume_set.identities.get(name)
        identity = reported.identity if reported is not None else None
        wrong = describe_mismatch(expected, identity, inventory.removed.get(name, ())) if expected is not None else ""
        if identity != expected and expected in inventory.removed.get(name, ()):
            removed.add(name)
        # Services with `prefer` run without their data rather than wait, so they get a notice only.
        if wrong and falls_back and identity is not None:
            notice = f"volume {name} {wrong} on node {view.node_name(volume_set.node_id)}, and the task uses it anyway"
            volume_set, wrong = replace(volume_set, notice=notice, notice_at=now), ""
        # The expected identity stays on record, so that the right volume is recognized when it comes back.
        if wrong and expected is not None:
            identities[name], missing[name] = expected, wrong
        elif identity is not None:
            identities[name] = identity
        if reported is not None and reported.other_mounts is not None:
            mounts = {**(mounts or {}), **reported.other_mounts}
    volume_set = memberships.after_removal(volume_set, removed, now)
    if mounts is None:
        mounts = volume_set.other_mounts
    else:
        # A node's report goes into the Raft log, so its size is limited.
        mounts = {path[:300]: mounts[path][:20] for path in sorted(mounts)[:20]}
    # The current copy has other data now, so an old copy may be the last one of the earlier data.
    if any(identities.get(name) != recorded for name, recorded in volume_set.identities.items()):
        volume_set = replace(volume_set, old_copies=transfers.kept_for_good(volume_set))
    kept = {
        name: origin
        for name, origin in volume_set.origins.items()
        if name in identities and identities[name] == volume_set.identities.get(name)
    }
    # A service may return to a restored volume that it has left. Its slot may have got another set in between.
    has_new_volume = not identities.keys() <= volume_set.identities.keys()
    kept = origins.find_stored_origins(view.all(VolumeSet) if has_new_volume else [volume_set], identities) | kept
    return replace(volume_set, identities=identities, origins=kept, missing=missing, other_mounts=mounts)


def _catch_up_with_node(volume_set: VolumeSet, inventory: Inventory) -> VolumeSet:
    """After `shoal restore`, the node may have a later copy than the managers know."""
    later = {
        name: volume
        for name, volume in inventory.volumes.items()
        if _epoch_of_claim(volume.claim, volume_set) > volume_set.epoch
    }
    if not later:
        return volume_set
    return replace(
        volume_set,
        since=max(_epoch_of_claim(volume.claim, volume_set) for volume in later.values()),
        identities=volume_set.identities | {name: volume.identity for name, volume in later.items()},
        volumes=sorted({*volume_set.volumes, *later}),
    )


def _epoch_of_claim(claim: Claim | None, volume_set: VolumeSet) -> int:
    """-1 unless the claim is of this set."""
    return claim.epoch if claim is not None and claim.set_id == volume_set.id and claim.epoch < _TIME_MAX else -1


class Copies:
    """The copies that all nodes report, indexed for one round of planning."""

    def __init__(self, view: View, inventories: Inventories) -> None:
        self._view = view
        self._inventories = inventories
        self._claimed: dict[Member, list[tuple[str, str, Claim]]] = {}
        self._set_aside: dict[str, list[OtherCopy]] = {}
        expected = {
            (old.node_id, old_copy_name(name, old.generation))
            for other in view.all(VolumeSet)
            for old in other.old_copies
            for name in old.volumes
        }
        for node_id, inventory in sorted(inventories.items()):
            for name, volume in inventory.volumes.items():
                if volume.claim is not None:
                    for member in volume.claim.members:
                        self._claimed.setdefault(member, []).append((node_id, name, volume.claim))
                elif volume.old_copy_of and (node_id, name) not in expected:
                    self._set_aside.setdefault(volume.old_copy_of, []).append(OtherCopy(node_id=node_id, name=name))

    def _find_claims_elsewhere(self, volume_set: VolumeSet) -> Iterator[tuple[str, str, Claim]]:
        # A volume that the members have left keeps its claim, so that a prune spares it.
        left = left_volumes(self._view, volume_set)
        for member in volume_set.members:
            for node_id, name, claim in self._claimed.get(member, ()):
                if node_id != volume_set.node_id and name not in left:
                    yield node_id, name, claim

    def with_others(self, volume_set: VolumeSet) -> VolumeSet:
        """The set with the copies that nothing else accounts for."""
        # An old copy that its node has not yet set aside still has its claim, and is accounted for.
        pending = {old.node_id for old in volume_set.old_copies if not old.set_aside}
        others = {
            (node_id, name) for node_id, name, _ in self._find_claims_elsewhere(volume_set) if node_id not in pending
        }
        others |= {(copy.node_id, copy.name) for name in volume_set.volumes for copy in self._set_aside.get(name, ())}
        # A node without an inventory may only be down, so its copies stay listed until it is removed.
        silent = (copy for copy in volume_set.other_copies if copy.node_id not in self._inventories)
        others |= {(copy.node_id, copy.name) for copy in silent if self._view.get(Node, copy.node_id)}
        copies = [OtherCopy(node_id=node_id, name=name[:255]) for node_id, name in sorted(others)[:OTHER_COPIES_MAX]]
        return replace(volume_set, other_copies=copies)

    def adopt_newest_copy(self, volume_set: VolumeSet, now: int, new_id: Callable[[], str]) -> VolumeSet:
        """The set with a transfer to the node that has the newest copy, if the store names another node."""
        offers = [
            (_epoch_of_claim(claim, volume_set), node_id)
            for node_id, name, claim in self._find_claims_elsewhere(volume_set)
            if is_ready(self._view.get(Node, node_id))
            and (_epoch_of_claim(claim, volume_set) > volume_set.epoch or self._has_rejoined(volume_set, node_id, name))
        ]
        # After a failed transfer, wait before the next attempt.
        failed = any(
            outcome.error and now < outcome.ended_at + transfers.RETRY_NS for outcome in volume_set.outcomes[-1:]
        )
        if not offers or failed:
            return volume_set
        epoch, node_id = max(offers)
        if volume_set.transfer is None:
            # The new epoch must exceed that of the claim, even if the clock is behind.
            after = transfers.begin_transfer(volume_set, TransferKind.RESTORE, node_id, max(now, epoch + NS), new_id())
            return transfers.update_transfer(after, adopts=True)
        # This transfer copies outdated data. Once it has failed, a later round adopts the newer copy.
        if volume_set.transfer.phase is Phase.COPYING:
            return transfers.fail_transfer(volume_set, f"node {self._view.node_name(node_id)} has a newer copy", now)
        return volume_set

    def _has_rejoined(self, volume_set: VolumeSet, node_id: str, name: str) -> bool:
        """Whether the node has the very copy of a node that has left, or is down under the same host name."""
        volume, before = self._inventories[node_id].volumes[name], self._view.get(Node, volume_set.node_id)
        if (
            volume.identity != volume_set.identities.get(name)
            or _epoch_of_claim(volume.claim, volume_set) != volume_set.epoch
        ):
            return False
        if before is None:
            return True
        return not is_ready(before) and self._view.node_name(before.id) == self._view.node_name(node_id)

    def recover_sets(self) -> list[VolumeSet]:
        """Sets that only a node remembers: after `shoal restore`, or after it has left and joined again."""
        view = self._view
        known = {member for other in view.all(VolumeSet) for member in other.members}
        old_copies = {old.id for other in view.all(VolumeSet) for old in other.old_copies}
        sets: dict[str, VolumeSet] = {}
        for member, claimed in self._claimed.items():
            node_id, _, claim = max(claimed, key=lambda entry: entry[2].epoch)
            names = sorted(name for at, name, other in claimed if (at, other.set_id) == (node_id, claim.set_id))
            if (
                member in known
                or not _is_valid(claim)
                or view.get(VolumeSet, claim.set_id)
                or deleted_set_copy_id(claim.set_id) in old_copies  # its node has yet to set it aside
                or not _may_use_volumes(view, member, node_id, names, claim)
            ):
                continue
            volumes = self._inventories[node_id].volumes
            recovered = VolumeSet(
                id=claim.set_id,
                members=[member for member in claim.members if member not in known],
                volumes=names,
                node_id=node_id,
                since=claim.epoch,
                stays=claim.stays,
                identities={name: volumes[name].identity for name in names},
            )
            if (admitted := member_claims.readmit(view, recovered, claim)) is not None:
                sets[claim.set_id] = admitted
        return [*sets.values()]


def _is_valid(claim: Claim) -> bool:
    """Claims come from nodes, so they are checked before they enter the store."""
    ids, times = [claim.set_id], [claim.epoch]
    if (membership := claim.membership) is not None:
        if not 0 < membership.owner.slot <= SLOTS_MAX or len(membership.owner.service) > 255:
            return False
        ids.append(membership.group)
        times += [membership.left_at, membership.given_up_at]
    return all(map(_ID.fullmatch, ids)) and all(0 <= time < _TIME_MAX for time in times) and len(claim.members) <= 1000


def deleted_set_copy_id(set_id: str) -> str:
    """The ID of the old copy that the volumes of a replicated service's member become when their set is deleted."""
    return f"{set_id}-old"


def _may_use_volumes(view: View, member: Member, node_id: str, names: Sequence[str], claim: Claim) -> bool:
    """Whether the slot may still use these volumes, and has not started elsewhere."""
    service = view.service_named(member.service)
    slot = service.slots.get(member.slot) if service is not None else None
    if slot is not None and slot.empty_start is not None and not slot.home and slot.empty_start.replaces(claim):
        return False
    return _may_use(view, member, names) and (slot is None or slot.home in ("", node_id))


def _may_use(view: View, member: Member, names: Sequence[str]) -> bool:
    service = view.service_named(member.service)
    # A removed service may be deployed again, and must then find its data.
    if service is None:
        return True
    if not volume_policy(service.spec.labels):
        return False
    return not set(slot_volumes(view, service, member.slot)).isdisjoint(names)


def find_released_volumes(view: View, inventory: Inventory) -> list[str]:
    """The volumes whose services no longer have the labels, or no longer mount them."""
    by_set: dict[str, list[str]] = {}
    claims = {name: volume.claim for name, volume in inventory.volumes.items() if volume.claim is not None}
    for name, claim in claims.items():
        by_set.setdefault(claim.set_id, []).append(name)
    return [
        name
        for name, claim in claims.items()
        if not any(_may_use(view, member, by_set[claim.set_id]) for member in claim.members)
        and not ((volume_set := view.get(VolumeSet, claim.set_id)) and volume_set.members)
    ]
