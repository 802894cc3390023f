"""Owners of imported files. With `userns-remap`, volumes have mapped ids on both sides, but here a container's own
files have the container's ids. Pure."""

import re
from collections.abc import Callable

Owner = tuple[int, int]
"""(uid, gid)"""


def root_of(data_root: str) -> Owner:
    """The root user of a data root's containers: with `userns-remap` the data root is named after its ids."""
    match = re.fullmatch(r"(?:.*/)?(\d+)\.(\d+)/?", data_root)
    return (int(match[1]), int(match[2])) if match else (0, 0)


def make_owner_mapper(source: Owner, target: Owner = (0, 0)) -> Callable[[int, int], Owner]:
    """From ids counted from one root user to ids counted from another. Lower ids are the host's own."""

    def owner(uid: int, gid: int) -> Owner:
        return (
            uid - source[0] + target[0] if uid >= source[0] else uid,
            gid - source[1] + target[1] if gid >= source[1] else gid,
        )

    return owner
