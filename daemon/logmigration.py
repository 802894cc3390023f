"""Migrates the containers of a data root from before logs were rotated by default.

Rotation would discard what their logs hold, so each records that it has no limit. New containers get the default.
"""

import contextlib
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from worker.engine.containers.store import ContainerStore

MARKER: Final = "rotate-logs"
"""In the data root, once no container needs this."""


async def keep_unlimited_logs(data_root: Path, store: ContainerStore) -> None:
    """Call it before any container starts. `store`: one that is not loaded, and has no other user."""
    marker = data_root / MARKER
    if marker.exists():
        return
    await store.load()
    for container in store.all():
        host_config = container.record.host_config
        log, options = host_config.log_config, host_config.log_config.config or {}
        if log.type == "json-file" and not options.get("max-size") and not container.damaged:
            unlimited = replace(log, config=options | {"max-size": "-1"})
            await store.save(container, host_config=replace(host_config, log_config=unlimited))
    with contextlib.suppress(OSError):  # the engine reports a full or read-only disk, and the next start repeats this
        marker.touch(mode=0o600)
