"""Which paths of this host have data, for a deployment that has to place a service with a bind mount, and how a
restore fills one that has none."""

import os
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

from api.errors import Conflict
from api.rules.volumes.placeholders import PLACEHOLDER_BYTES_MAX, PLACEHOLDERS
from api.rules.volumes.volumenames import old_copy_name, with_suffix
from base.atomicfile import sync_directory
from worker.engine.files import openat2, pathcalls
from worker.engine.files.descriptors import closing_fd
from worker.engine.files.root import Root
from worker.engine.files.tree import remove_tree

DEPTH_MAX: Final = 4


async def with_data(paths: Sequence[str]) -> dict[str, str]:
    """The paths that have data, each with its real name. Raises Unavailable for a file system that hangs, and
    OSError."""
    filled = {}
    for path in paths:
        if await pathcalls.run(path, partial(_has_data, path)):
            filled[path] = await pathcalls.run(path, partial(os.path.realpath, path))
    return filled


def prepare_staging(path: Path) -> Path:
    """Return a new directory beside `path`, with an empty directory `files`. Blocking.

    Raises Conflict for a path through a symbolic link, which a container or an earlier restore may have put there.
    """
    if not path.is_absolute() or path.resolve() != path:
        raise Conflict(f"{path} leads through a symbolic link, which a restore does not follow")
    if path.is_mount():
        raise Conflict(f"{path} is a mount point, which a restore cannot replace")
    _create_parents(path)
    staging = path.with_name(with_suffix(f".{path.name}", "restoring"))
    remove_tree(staging)
    staging.mkdir(mode=0o700)
    (staging / "files").mkdir()
    return staging


def _create_parents(path: Path) -> None:
    """They belong to the owner of the directory above them, who may want to check the project out there."""
    for parent in reversed(path.parents):
        if not parent.exists():
            parent.mkdir()
            above = parent.parent.stat()
            os.chown(parent, above.st_uid, above.st_gid, follow_symlinks=False)


def install(complete: Path, path: Path, now: int) -> list[str]:
    """Rename a restored directory or file to a path without data. A checkout's placeholders there are set aside, and
    their new path is returned. Blocking."""
    set_aside = []
    if path.exists() and not (complete.is_dir() and path.is_dir() and Root(path).is_empty()):
        set_aside.append(str(path.rename(path.with_name(old_copy_name(path.name, now)))))
    complete.rename(path)
    sync_directory(path.parent)
    return set_aside


def has_files_at(volume: Path, path: str) -> bool:
    """Return whether this directory of a volume has a file. Containers write there, so no link leads outside."""
    try:
        with Root(volume).open_top() as top:
            descriptor = openat2.open_in_root(top, path, os.O_RDONLY | os.O_DIRECTORY)
    except OSError:  # a mount would hide no files there
        return False
    with closing_fd(descriptor):
        return has_files(Root(descriptor))


def has_files(root: Root) -> bool:
    """Empty directories are no files: a mount point leaves them behind, and so does a program that refuses to start."""
    with closing(root.walk()) as directories:
        for directory in directories:
            for entry in directory.entries():
                if not entry.is_directory:
                    return True
                directory.descend(entry)
    return False


def _has_data(path: str) -> bool:
    """An empty directory is what a mount of a missing path leaves behind, and `lost+found` what `mkfs` does."""
    try:
        return not _has_only_placeholders(Root(Path(path)))
    except NotADirectoryError:
        return os.path.isfile(path) and os.path.getsize(path) > 0
    except FileNotFoundError:
        return False


def _has_only_placeholders(root: Root) -> bool:
    """Whether all files are placeholders, within the limits."""
    total = 0
    try:
        for directory in root.walk():
            for entry in directory.entries():
                if entry.name == "lost+found" and directory.depth == 0:
                    continue
                if entry.is_directory:
                    directory.descend(entry)
                    continue
                if directory.depth > DEPTH_MAX or entry.name not in PLACEHOLDERS:
                    return False
                info = directory.stat(entry.name)
                total += 0 if info is None else info.st_size
                if total > PLACEHOLDER_BYTES_MAX:
                    return False
    except PermissionError:  # what cannot be read, as on NFS with root_squash, may be data
        return False
    return True
