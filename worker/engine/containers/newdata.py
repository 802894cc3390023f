"""Whether a run sets up new data: it fills a volume or a bound directory that was empty at its start.

The images of PostgreSQL, MySQL and MongoDB do that with a temporary server, which passes the usual health checks but
accepts no client from the network. An early check would let the services that wait for it start too soon.
"""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

from api.errors import Unavailable
from worker.engine.files import pathcalls


class NewData:
    """A directory that cannot be read counts as filled by the run, because the regular checks are the safe choice."""

    def __init__(self) -> None:
        self._were_empty: list[Path] = []

    async def note(self, path: Path) -> None:
        """For each writable mount, before the image or the program writes to it."""
        if await _is_empty(path, on_error=True):
            self._were_empty.append(path)

    async def has_appeared(self) -> bool:
        """A directory that stays empty, such as one for uploads, must not delay every deployment."""
        return not all([await _is_empty(path, on_error=False) for path in self._were_empty])


async def _is_empty(path: Path, *, on_error: bool) -> bool:
    try:
        return await pathcalls.run(path, partial(_has_no_data, path))
    except NotADirectoryError:
        return False  # a bound file or socket
    except (OSError, Unavailable):
        return on_error


def _has_no_data(path: Path) -> bool:
    """A new file system has `lost+found`, and a directory from a repository has a file such as `.gitkeep`."""
    with os.scandir(path) as entries:
        return all(entry.name == "lost+found" or entry.name.startswith(".") for entry in entries)
