"""Directories that tests fill once, in .tools/programs."""

import fcntl
import tempfile
from collections.abc import Callable
from pathlib import Path

from lab.paths import TOOLS

CACHE = TOOLS / "programs"


def cached(name: str, make: Callable[[Path, Path], object]) -> Path:
    """An interrupted download leaves nothing under `name`."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (CACHE / name).exists():
            with tempfile.TemporaryDirectory(prefix="download-", dir=CACHE) as temporary:
                make(Path(temporary, "root"), Path(temporary, "work"))
                Path(temporary, "root").rename(CACHE / name)
    return CACHE / name
