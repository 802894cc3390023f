"""Which paths of this host have data, for a deployment that has to place a service with a bind mount."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Final

from worker.engine.files import pathcalls

PLACEHOLDERS: Final = frozenset({".gitkeep", ".keep", ".gitignore", ".empty", ".placeholder", "README", "README.md"})
"""The files by which a repository keeps an empty directory, so that each new checkout has them."""
PLACEHOLDER_BYTES_MAX: Final = 4096
"""For all placeholders of a path together. More than that is content, such as the pages of a wiki."""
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
            return _placeholder_bytes((entry for entry in entries if entry.name != "lost+found"), DEPTH_MAX) is None
    except NotADirectoryError:
        return os.path.isfile(path) and os.path.getsize(path) > 0
    except FileNotFoundError:
        return False


def _placeholder_bytes(entries: Iterable[os.DirEntry[str]], depth: int) -> int | None:
    """Their total size if they are all placeholders, within the limit. None if they are data."""
    total = 0
    for entry in entries:
        size = _size_as_placeholder(entry, depth)
        if size is None or total + size > PLACEHOLDER_BYTES_MAX:
            return None
        total += size
    return total


def _size_as_placeholder(entry: os.DirEntry[str], depth: int) -> int | None:
    """For such a file, or a directory that has nothing else. An empty directory does not come from a checkout."""
    try:
        if not entry.is_dir(follow_symlinks=False):
            return entry.stat(follow_symlinks=False).st_size if entry.name in PLACEHOLDERS else None
        if depth == 0:
            return None
        with os.scandir(entry.path) as entries:
            first = next(entries, None)
            return None if first is None else _placeholder_bytes(chain([first], entries), depth - 1)
    except OSError:
        return None
