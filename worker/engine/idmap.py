"""The ids of containers with a user namespace, and their counterparts on the host. Pure.

"Outside" is the host's view, "inside" the container's view. Without ranges both are the same.
"""

import struct
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from api.errors import InvalidArgument

CAPABILITY = "security.capability"
"""The extended attribute with a program's capabilities."""
NOBODY = 65534
"""The kernel's stand-in for an id without a counterpart."""
_REVISION, _REVISION_OF_ALL, _REVISION_OF_ONE = 0xFF000000, 0x02000000, 0x03000000


class Range(NamedTuple):
    """`size` ids in a row."""

    inside: int
    outside: int
    size: int


class IdMap(msgspec.Struct, frozen=True):
    """The ids of users and of groups."""

    uids: tuple[Range, ...] = ()
    gids: tuple[Range, ...] = ()

    @property
    def root(self) -> tuple[int, int]:
        """(uid, gid) outside of a container's root."""
        return self.to_host_ids(0, 0)

    def to_host_ids(self, uid: int, gid: int) -> tuple[int, int]:
        """Raises InvalidArgument for an id outside of the ranges."""
        return _to_host_id(self.uids, uid), _to_host_id(self.gids, gid)

    def to_container_ids(self, uid: int, gid: int) -> tuple[int, int]:
        """NOBODY for an id outside of the ranges."""
        return _to_container_id(self.uids, uid), _to_container_id(self.gids, gid)

    def has_host_ids(self, uid: int, gid: int) -> bool:
        """Whether both ids of the host have a counterpart, which can also be NOBODY."""
        return _has_host_id(self.uids, uid) and _has_host_id(self.gids, gid)

    def capability_outside(self, value: bytes) -> bytes:
        """A `security.capability` attribute in the host's form. The capability is in force only in namespaces of this
        root."""
        (kind,) = struct.unpack_from("<I", value)
        if not self.uids or kind & _REVISION != _REVISION_OF_ALL:
            return value
        return struct.pack("<I", kind & ~_REVISION | _REVISION_OF_ONE) + value[4:] + struct.pack("<I", self.root[0])

    def capability_inside(self, value: bytes) -> bytes:
        """The same attribute in the form of containers and archives."""
        (kind,) = struct.unpack_from("<I", value)
        if kind & _REVISION != _REVISION_OF_ONE or value[-4:] != struct.pack("<I", self.root[0]):
            return value
        return struct.pack("<I", kind & ~_REVISION | _REVISION_OF_ALL) + value[4:-4]


SAME = IdMap()


def join_ranges(ranges: Sequence[tuple[int, int]]) -> tuple[Range, ...]:
    """The host's ranges, from (first id, size). Containers see them as a single range from 0 on."""
    joined, inside = [], 0
    for outside, size in ranges:
        joined.append(Range(inside, outside, size))
        inside += size
    return tuple(joined)


def _has_host_id(ranges: Sequence[Range], number: int) -> bool:
    return not ranges or any(id_range.outside <= number < id_range.outside + id_range.size for id_range in ranges)


def _to_host_id(ranges: Sequence[Range], number: int) -> int:
    for id_range in ranges:
        if id_range.inside <= number < id_range.inside + id_range.size:
            return number - id_range.inside + id_range.outside
    if ranges:
        raise InvalidArgument(f"Container ID {number} cannot be mapped to a host ID")
    return number


def _to_container_id(ranges: Sequence[Range], number: int) -> int:
    for id_range in ranges:
        if id_range.outside <= number < id_range.outside + id_range.size:
            return number - id_range.outside + id_range.inside
    return NOBODY if ranges else number
