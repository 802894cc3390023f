"""Which paths of this host have data, for a deployment that has to place a service with a bind mount."""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial
from typing import Final

from worker.engine.files import pathcalls

PLACEHOLDERS: Final = frozenset({".gitkeep", ".keep", ".gitignore", ".empty", ".placeholder", "README", "README.md"})
"""The files by which a repository keeps an empty directory, so that each new checkout has them."""
DEPTH_MAX: Final = 4


async def with_data(paths: Sequence[str]) -> dict[str, str]:
    """The paths that have data, each with its real name. Raises Unavailable for a file system that hangs, and
    OSError."""
    found = {}
    for path in paths:
        if await pathcalls.run(path, partial(_has_data, path)):
            found[path] = await pathcalls.run(path, partial(os.path.realpath, path))
    return found


def _has_data(path: str) -> bool:
    """An empty directory is what a mount of a missing path leaves behind, and `lost+found` what `mkfs` does."""
    try:
        with os.scandir(path) as entries:
            return any(entry.name != "lost+found" and not _is_placeholder(entry, DEPTH_MAX) for entry in entries)
    except NotADirectoryError:
        return os.path.isfile(path) and os.path.getsize(path) > 0
    except FileNotFoundError:
        return False


def _is_placeholder(entry: os.DirEntry[str], depth: int) -> bool:
    """Such a file, or a directory that has nothing else. An empty directory does not come from a checkout."""
    if not entry.is_dir(follow_symlinks=False):
        return entry.name in PLACEHOLDERS
    if depth == 0:
        return False
    has_entries = False
    try:
        with os.scandir(entry.path) as entries:
            for inner in entries:
                if not _is_placeholder(inner, depth - 1):
                    return False
                has_entries = True
    except OSError:
        return False
    return has_entries
