"""Finds the parts of a restic repository in a local directory, for restic's sandbox. Blocking.

An administrator may have moved a part to another disk, and left a symbolic link. But others can write to a repository
too, so a link must not add any directory of the host to the sandbox. Its target has to look like that part,
and to belong to whoever made the link, unless that is root.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from api.errors import InvalidArgument

_DIRECTORIES: Final = ("data", "index", "keys", "locks", "snapshots")
_FILE: Final = re.compile(r"[0-9a-f]{64}(-tmp-\w+)?")
_DATA_SUBDIRECTORY: Final = re.compile(r"[0-9a-f]{2}")
_OF_FILE_SYSTEM: Final = re.compile(r"lost\+found|\.nfs[0-9a-f]+|\.snapshots?|\.zfs|\.DS_Store|@eaDir")
"""What file systems and file servers add to a directory."""


def find_parts(location: str) -> dict[str, Path]:
    """Return the repository and the targets of its links, by their paths in the sandbox.

    Raises InvalidArgument for a link to anything else than a part of a repository.
    """
    parts = {location: Path(location)}
    _add_part(parts, Path(location, "config"), location)
    places = {name: _add_part(parts, Path(location, name), location) for name in _DIRECTORIES}
    data = Path(location, "data")
    if data.is_dir():
        for entry in data.iterdir():
            if _DATA_SUBDIRECTORY.fullmatch(entry.name):
                _add_part(parts, entry, places["data"])
    return parts


def _add_part(parts: dict[str, Path], entry: Path, parent_in_sandbox: str) -> str:
    """Add the target of an entry if it is a link out of the known parts. Return the entry's path in the sandbox."""
    if not entry.is_symlink() or not entry.exists():
        return os.path.join(parent_in_sandbox, entry.name)
    place = os.path.normpath(os.path.join(parent_in_sandbox, entry.readlink()))
    if any(Path(place).is_relative_to(known) for known in parts):
        return place
    target = entry.resolve()
    _check_link(entry, target)
    if not _is_part(entry.name, target):
        raise InvalidArgument(
            f"{entry} is a symbolic link to {target}, which has other content than a backup repository's. "
            "Move that content away, or use a bind mount instead of the link"
        )
    parts[place] = target
    return place


def _check_link(link: Path, target: Path) -> None:
    """Raise InvalidArgument if the link would give its owner more than that user has."""
    if link.lstat().st_uid not in (0, target.stat().st_uid):
        raise InvalidArgument(
            f"{link} is a symbolic link to {target}, which belongs to another user. If that is intended, "
            "give the link to root (chown -h), or use a bind mount instead"
        )
    # After another link, ".." leads elsewhere than the text says. The target could then cover any path of the sandbox.
    if Path(os.path.normpath(link.parent.resolve() / link.readlink())).resolve() != target:
        raise InvalidArgument(f'{link} is a symbolic link with ".." after another link. Point it at {target} directly')


def _is_part(name: str, target: Path) -> bool:
    if name == "config":
        return target.name == name and target.is_file() and target.with_name("keys").is_dir()
    if not target.is_dir():
        return False
    entries = (entry for entry in target.iterdir() if not _OF_FILE_SYSTEM.fullmatch(entry.name))
    if name == "data":
        return all(_DATA_SUBDIRECTORY.fullmatch(entry.name) for entry in entries)
    return all(_FILE.fullmatch(entry.name) and not entry.is_dir() for entry in entries)
