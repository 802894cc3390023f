"""Disk usage of directory trees."""

import contextlib
from collections.abc import Sequence
from pathlib import Path

from worker.engine.files.root import Root, as_root
from worker.engine.files.walk import VANISHED


def tree_bytes(roots: Sequence[Root | Path]) -> int:
    """Sum up the sizes of all entries other than directories. A file with several names counts once."""
    total = 0
    seen: set[tuple[int, int]] = set()
    for root in roots:
        with contextlib.suppress(*VANISHED):  # the whole tree was removed
            total += _measure_tree(as_root(root), seen)
    return total


def _measure_tree(root: Root, seen: set[tuple[int, int]]) -> int:
    total = 0
    for directory in root.walk():
        for entry in directory.entries():
            if entry.is_directory:
                directory.descend(entry)
                continue
            info = directory.stat(entry.name)
            if info is None or (info.st_dev, info.st_ino) in seen:
                continue
            if info.st_nlink > 1:
                seen.add((info.st_dev, info.st_ino))
            total += info.st_size
    return total
