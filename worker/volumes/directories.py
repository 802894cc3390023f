"""Which paths of this host have data, for a deployment that has to place a service with a bind mount."""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial

from worker.engine.files import pathcalls


async def with_data(paths: Sequence[str]) -> list[str]:
    """Raises Unavailable for a file system that hangs, and OSError."""
    return [path for path in paths if await pathcalls.run(path, partial(_has_data, path))]


def _has_data(path: str) -> bool:
    """An empty directory is what a mount of a missing path leaves behind, and `lost+found` what `mkfs` does."""
    try:
        with os.scandir(path) as entries:
            return any(entry.name != "lost+found" for entry in entries)
    except NotADirectoryError:
        return os.path.isfile(path) and os.path.getsize(path) > 0
    except FileNotFoundError:
        return False
