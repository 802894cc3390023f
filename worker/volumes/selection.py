"""What a node takes into a backup, of the volumes and paths that no label names.

A spec does not show that a path is a socket, or that an external volume is on other storage. That must not cost the
service the backup of its other data.
"""

import os
import pwd
import socket
import stat
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import Unavailable
from api.rules.volumes.datamounts import is_data, is_host_path
from api.types.swarm import Driver, Mount, VolumeOptions
from api.types.volumeorders import BackupOrder
from worker.engine.files import openat2, pathcalls
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.root import Root
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.pruning import is_plain_directory
from worker.volumes import filesystems
from worker.volumes.local import LocalVolumes

_FIRST_LOGIN_UID: Final = 1000
"""The home directory of a system user is often a program's data, as `/var/lib/postgresql` is."""
_NO_DATA: Final = ""


class Selection(NamedTuple):
    order: BackupOrder
    """Without what is left out."""
    left_out: dict[str, str]
    """By name, why data cannot be copied. It is empty for what is no data."""


async def select(order: BackupOrder, local: LocalVolumes) -> Selection:
    store = local.store
    reasons: dict[str, str | None] = {}
    for name in order.optional:
        if (path := order.binds.get(name)) is not None:
            reasons[name] = _NO_DATA if await pathcalls.run(path, partial(_is_special_file, Path(path))) else None
        elif (record := store.find(name)) is not None:
            reasons[name] = _check_volume(record)
    for name, path in order.paths.items():
        reasons[name] = await _check_further_path(path, order, local)
    for name, path in order.binds.items():
        if reasons.get(name) is None:
            reasons[name] = await _check_mounted(path, local)
    left_out = {name: reason for name, reason in reasons.items() if reason is not None}
    selected = replace(
        order,
        volumes=[name for name in order.volumes if name not in left_out],
        binds={name: path for name, path in order.binds.items() if name not in left_out},
        paths={name: path for name, path in order.paths.items() if name not in left_out},
    )
    return Selection(selected, left_out)


async def _check_further_path(path: str, order: BackupOrder, local: LocalVolumes) -> str | None:
    """None if it can be copied. A file server that is down is only this path's reason."""
    try:
        reason = await pathcalls.run(path, partial(_check_path, path, local.store.root, order.repository.location))
        return await _check_mounted(path, local) if reason is None else reason
    except Unavailable as error:
        return error.message
    except OSError as error:  # as from a soft NFS mount
        return f"{path} cannot be read on node {socket.gethostname()}: {error.strerror}"


async def _check_mounted(path: str, local: LocalVolumes) -> str | None:
    """None unless a container has other files than the path. It keeps those that were there at its start, also after
    the user has moved them away, or mounted a disk over them."""
    real = Path(await pathcalls.run(path, partial(os.path.realpath, path)))
    for pid, destination in await local.list_mounts_of(real):
        if await pathcalls.run(path, partial(_is_other_file, real, Root(Path(f"/proc/{pid}/root")), destination)):
            return (
                f"{path} was replaced after its container had started, which still writes to the earlier files. Copy "
                "them out of the container, or put them back, before it restarts"
            )
    return None


def _is_other_file(path: Path, container: Root, destination: str) -> bool:
    try:
        with container.open_top() as top, closing_fd(mounted := openat2.open_in_root(top, destination, os.O_PATH)):
            return not os.path.samestat(os.fstat(mounted), path.stat())
    except OSError:  # the container has ended, or its runtime has a file system of its own
        return False


def _check_volume(record: VolumeRecord) -> str | None:
    """None if it can be copied."""
    if is_plain_directory(record):
        return None
    options = VolumeOptions(driver_config=Driver(name=record.driver, options=dict(record.options)))
    if not is_data(Mount(type="volume", source=record.name, volume_options=options)):
        return _NO_DATA
    return f"volume {record.name} has driver options that the Compose file does not declare"


def _check_path(path: str, volumes: Path, repository: str) -> str | None:
    """None if it can be copied. Blocks."""
    real = Path(os.path.realpath(path))
    if not real.exists():
        return f"{path} does not exist on node {socket.gethostname()}"
    if _is_special_file(real) or is_host_path(str(real)) or filesystems.is_shared(real):
        return _NO_DATA
    # `volumes` may be a link to another disk, whose other directories are not Shoal's.
    own = {volumes.parent.resolve(): "Shoal's data root", volumes.resolve(): "Shoal's volumes"}
    if repository.startswith("/"):
        own[Path(os.path.realpath(repository))] = "the repository"
    homes = _find_homes(real)
    if real in homes or any(map(real.is_relative_to, own)):
        return _NO_DATA
    # A copy stops at none of these.
    shared = {point: f"the shared storage at {point}" for point in filesystems.list_shared_mounts()}
    for directory, what in (own | homes | shared).items():
        if directory != real and directory.is_relative_to(real):
            return f"{path} contains {what}"
    return None


def _is_special_file(path: Path) -> bool:
    return path.exists() and stat.S_IFMT(path.stat().st_mode) not in (stat.S_IFDIR, stat.S_IFREG)


def _find_homes(path: Path) -> dict[Path, str]:
    """Those at or below the path, in words. They have the users' keys, and every node with data can read the
    repository."""
    users = (user for user in pwd.getpwall() if user.pw_uid == 0 or user.pw_uid >= _FIRST_LOGIN_UID)
    homes = {Path(os.path.realpath(user.pw_dir)): f"the home directory of {user.pw_name}" for user in users}
    return {home: what for home, what in homes.items() if home.is_relative_to(path) and home.exists()}
