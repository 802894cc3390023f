"""Which mounts have a service's data. Backups, the rules for writers and edits, and listings all ask here. Pure."""

import posixpath
import re
from collections.abc import Collection
from typing import Final

from api.types.mountsharing import holds_data, is_local_volume, is_persistent, place_of
from api.types.swarm import Mount

_HOST_PATHS: Final = frozenset(
    (
        *("/etc", "/home", "/root", "/usr", "/var", "/var/lib"),
        *("/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/machine-id", "/etc/os-release"),
        *("/etc/passwd", "/etc/group", "/etc/shadow", "/etc/ssl/certs"),
    )
)
"""Only these very paths, so that `/etc/letsencrypt` is data."""
_HOST_TREES: Final = (
    *("/boot/", "/lib/modules/", "/usr/bin/", "/usr/share/zoneinfo/"),
    *("/var/lib/docker/", "/var/lib/shoal/", "/var/log/"),
)
_VOLUME_OF_DOCKER: Final = re.compile(r"/var/lib/docker/volumes/[^/]+/_data/")
"""The data of a service that has come from Docker. Monitoring agents mount the directories above it."""
_KEYS_OF_A_USER: Final = re.compile(r"(/root|/home/[^/]+)/\.(ssh|docker)/")


def is_host_path(source: str) -> bool:
    """Whether a bind mount of this path has the host's own files, which belong to no service."""
    path = posixpath.normpath(source)
    if not holds_data(path) or path in _HOST_PATHS:
        return True
    if _VOLUME_OF_DOCKER.match(f"{path}/"):
        return False
    return f"{path}/".startswith(_HOST_TREES) or _KEYS_OF_A_USER.match(f"{path}/") is not None


def is_data(mount: Mount, ignored_paths: Collection[str] = ()) -> bool:
    """Whether a task can write through this mount to a volume, a directory or a file on its node's own disk.

    A spec does not show everything. Only the node sees that a path is a socket or on shared storage
    (`worker.volumes.selection`), and only the client sees the `ignored_paths` of `DataRecord`.
    """
    if mount.read_only or not is_persistent(mount):
        return False
    if mount.type == "volume" and (not is_local_volume(mount) or _is_in_memory(mount)):
        return False
    place = place_of(mount)
    return not place.startswith("/") or not (is_host_path(place) or place in ignored_paths)


def _is_in_memory(mount: Mount) -> bool:
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    return driver is not None and driver.options.get("type") == "tmpfs"
