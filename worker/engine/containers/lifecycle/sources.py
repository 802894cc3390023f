"""The host side of a container's mounts. Every function here touches a user's path, so it runs through `pathcalls`."""

import os
import stat
from functools import partial
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from worker.engine.containers.config.mounts import overlaps_data_root
from worker.engine.containers.model import MountRecord
from worker.engine.files import pathcalls
from worker.engine.remap import Remap
from worker.engine.syscalls.mounts import limits_of, propagation_of


class Source(msgspec.Struct, frozen=True):
    """What a start needs to know about the source of a mount."""

    path: Path
    is_directory: bool
    limits: tuple[str, ...]
    """The restrictions of the host's mount, as mount options."""
    flat: bool = False
    """It is a file, so there are no mounts below it."""
    propagation_error: str = ""
    """Set if the mount asks for mounts of the host that can never reach it."""


async def check_exists(mount: MountRecord) -> None:
    """Raises InvalidArgument if the host lacks a required source, and Unavailable if it does not respond."""
    await pathcalls.run(mount.source, partial(_check_exists, mount))


async def examine(path: Path, shown: Path) -> Source:
    """A volume or an image that is mounted at `path`. `shown` is the path for messages. Raises Unavailable."""
    return await pathcalls.run(shown, lambda: Source(path, _is_directory(path), limits_of(path)))


async def prepare_bind(mount: MountRecord, remap: Remap, data_root: Path) -> Source:
    """Create the missing host directory of a bind (v1.24 Binds), but not of a typed mount. Raises InvalidArgument,
    Unavailable."""
    return await pathcalls.run(mount.source, partial(_prepare_bind, mount, remap, data_root))


def _is_directory(path: Path) -> bool:
    """Unlike `os.path.isdir`, this raises OSError for a disconnected file system."""
    try:
        return stat.S_ISDIR(os.stat(path).st_mode)
    except OSError as error:
        if error.errno in pathcalls.DISCONNECTED:
            raise
        return False


def _check_exists(mount: MountRecord) -> None:
    if not _is_directory(Path(mount.source)) and mount.must_exist and not os.path.exists(mount.source):
        raise InvalidArgument(f'invalid mount config for type "bind": bind source path does not exist: {mount.source}')


def _prepare_bind(mount: MountRecord, remap: Remap, data_root: Path) -> Source:
    _check_exists(mount)
    path = Path(mount.source)
    try:
        with remap.act_as_container_root():
            os.makedirs(mount.source, 0o755, exist_ok=True)
        is_directory = True
    except FileExistsError:
        is_directory = False
    except OSError as error:
        raise InvalidArgument(
            f"error while creating mount source path '{mount.source}': mkdir {mount.source}: {error.strerror}"
        ) from error
    return Source(path, is_directory, limits_of(path), not is_directory, _propagation_error(mount, data_root))


def _propagation_error(mount: MountRecord, data_root: Path) -> str:
    wanted = mount.propagation.removeprefix("r")
    if wanted not in ("shared", "slave") or overlaps_data_root(mount.source, data_root):
        return ""
    point, propagation = propagation_of(Path(mount.source))
    if propagation == "private" or (wanted, propagation) == ("shared", "slave"):
        kind = "a shared" if wanted == "shared" else "a shared or slave"
        return f"path {mount.source} is mounted on {point} but it is not {kind} mount"
    return ""
