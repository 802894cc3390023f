"""The paths below dockerd's data root by which cAdvisor finds a container's writable layer. It skips a container
without them. Blocking.

They all lead into the container's own directory, so they end with it.
"""

import os
from contextlib import suppress
from pathlib import Path


def link_data_root(data_root: Path) -> None:
    """Idempotent."""
    mounts = data_root / "image/overlay2/layerdb/mounts"
    mounts.parent.mkdir(parents=True, exist_ok=True)
    for path in (mounts, data_root / "overlay2"):
        with suppress(FileExistsError):
            path.symlink_to(os.path.relpath(data_root / "containers", path.parent))


def link_container(directory: Path) -> None:
    """Idempotent."""
    with suppress(FileExistsError):
        (directory / "diff").symlink_to("upper")
    if not (directory / "mount-id").exists():
        (directory / "mount-id").write_text(directory.name)
