"""Tells a volume from others with the same name (docs/design/volumes.md). Pure."""

from __future__ import annotations

import hashlib
import posixpath
from collections.abc import Collection
from typing import Final

from api.types.base import Record

OLD_COPY_LABEL: Final = "shoal.volumes.old-copy-of"
"""On a volume that Shoal has set aside: its original name."""
SNAPSHOT_LABEL: Final = "shoal.backup.snapshot"
"""On a restored volume."""
COPY_OF_LABEL: Final = "shoal.backup.copy-of"
"""On a restored volume, until it takes the place of another one: the service whose data it has."""


class VolumeIdentity(Record, frozen=True, kw_only=True):
    created_ns: int
    """Of the original volume. Moves and standby copies keep it."""
    generation: int = 0
    """Of the transfer that made this copy."""


class Member(Record, frozen=True, kw_only=True):
    """A slot of a service. By name, so a service that is removed and created again finds its data."""

    service: str
    slot: int


class Membership(Record, frozen=True, kw_only=True):
    """What makes a volume set a member of a replicated service. It outlasts the service and its name."""

    group: str
    """The same in all sets that are copies of each other."""
    owner: Member
    """A rename changes its service, but nothing changes its slot."""
    left_at: int = 0
    """Since when other members have served without this one, or it has lacked a volume; otherwise 0."""
    is_outdated: bool = False
    """It may lack acknowledged writes, so it starts only after a member that has them."""
    was_in_last_majority: bool = False
    """It is outdated, but only a minority of the members has served without it."""
    is_age_unknown: bool = False
    """Its service was removed without a record of the members, as by release 0.7.0. It has not served since."""
    given_up_at: int = 0
    """When the group last gave up a set. An older volume of the group that has no set is no member any more."""


class Claim(Record, frozen=True, kw_only=True):
    """In a node's record of a volume: a leader has named this copy as the data of these slots."""

    set_id: str
    members: list[Member]
    epoch: int = 0
    """`VolumeSet.epoch`. Of two claims of one set, the later one marks the newer copy."""
    in_use: bool = True
    """One of the services exists, or `shoal deploy` has deployed it, so a prune keeps the volume."""
    stays: bool = False
    membership: Membership | None = None


class EmptyStart(Record, frozen=True, kw_only=True):
    """A member of a replicated service has given up its data. Its next node may have been a member before, and a
    program that started on what is left there would take that for its data."""

    since: int
    """0 for one of the first members, which sets nothing aside."""
    lost_set: str = ""
    """The set that the member had. It may continue with that copy, if its host joins again."""
    other_sets: list[str] = []
    """Only in a task: the sets of the other members, whose hosts may join again as new nodes."""
    group: str = ""
    """Only in a task: `Membership.group`."""

    def is_of_group(self, claim: Claim, service: str) -> bool:
        """Whether a member of the service has left this claim. One from release 0.7.0 has only the name."""
        if claim.membership is not None and claim.membership.group == self.group:
            return True
        return any(member.service == service for member in claim.members)

    def replaces(self, claim: Claim) -> bool:
        """Whether the member must not start on a volume of its service that has this claim."""
        return claim.epoch < self.since and claim.set_id != self.lost_set


class KnownVolume(Record, frozen=True, kw_only=True):
    identity: VolumeIdentity
    claim: Claim | None = None
    old_copy_of: str = ""
    other_mounts: dict[str, str] | None = None
    """The writable mounts of its tasks that are no named local volumes: `bind`, `anonymous` or `external` by their
    path in the container. None while no task runs."""


class WatchedVolume(Record, frozen=True, kw_only=True):
    created_ns: int
    has_data: bool = False


class Inventory(Record, frozen=True, kw_only=True):
    """A node's volumes that have a claim, are named by its orders, or were set aside."""

    volumes: dict[str, KnownVolume] = {}
    removed: dict[str, list[VolumeIdentity]] = {}
    """By users."""
    seen: dict[str, str] = {}
    """By set ID, the version of the `ClaimOrder` that the node had before it looked."""
    watched: dict[str, WatchedVolume] = {}
    """Those of `VolumeOrders.watched` that the node has."""
    absent: list[str] = []
    """Those of `VolumeOrders.expected` that the node does not have."""
    empty: list[str] = []
    """Those of `VolumeOrders.expected` that have no files in the data root."""


def origin_of_volume(created_ns: int) -> str:
    """Return what identifies the data of a volume, unless a restore has brought it (`VolumeSet.origins`)."""
    return str(created_ns)


def origin_of_directory(path: str) -> str:
    """Return what identifies the data of a directory. A user may copy it to another node, so only its path does."""
    return hashlib.sha256(posixpath.normpath(path).encode(errors="surrogatepass")).hexdigest()[:16]


def describe_mismatch(
    expected: VolumeIdentity, actual: VolumeIdentity | None, removed: Collection[VolumeIdentity]
) -> str:
    """Completes "volume NAME …" if a task must not use what a node has. A removal is the choice to start empty."""
    if actual == expected or expected in removed:
        return ""
    if actual is None:
        return "is missing"
    if actual.created_ns != expected.created_ns:
        return "is not the one that has the data"
    return "is an outdated copy" if actual.generation < expected.generation else "is newer than the managers know"
