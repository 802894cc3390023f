"""The order of a container's mounts. The container and the view for `docker cp` must use the same one, or a copy goes
to a volume that the container does not see at that path."""

import contextlib
import itertools
import os
from collections.abc import Callable, Sequence
from pathlib import PurePosixPath

from worker.engine.files.descriptors import closing_fd
from worker.engine.files.openat2 import open_in_root


def order_by_links[T](top: int, mounts: Sequence[T], destination_of: Callable[[T], str], host_proc: int) -> list[T]:
    """Among neighbouring mounts whose destinations have one depth, put those first that a link of the image leads
    upwards. Most images link /var/run to /run, so a mount there would hide one at /run/postgresql.

    Args:
        top: a descriptor of the container's root.
        host_proc: a descriptor of the daemon's /proc/self/fd.
    """
    top_path = os.readlink(str(top), dir_fd=host_proc)

    def find_real_depth(destination: str) -> int:
        path = PurePosixPath(destination)
        for missing, existing in enumerate((path, *path.parents)):
            with contextlib.suppress(OSError), closing_fd(open_in_root(top, str(existing), os.O_PATH)) as found:
                return _depth_of(os.readlink(str(found), dir_fd=host_proc).removeprefix(top_path)) + missing
        return _depth_of(destination)

    ordered = []
    for _, peers in itertools.groupby(mounts, key=lambda mount: _depth_of(destination_of(mount))):
        ordered += sorted(peers, key=lambda mount: find_real_depth(destination_of(mount)))
    return ordered


def _depth_of(path: str) -> int:
    return path.rstrip("/").count("/")
