"""Defaults that apply only to a data root that was created by a release which had them. An upgrade must not begin to
discard the logs of an existing installation, or to limit its containers. Each default is an empty file in the data
root."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final

ROTATE_LOGS: Final = "rotate-logs"
RESERVE_HOST: Final = "reserve-host"
LARGER_RESERVE: Final = "reserve-host-400"
"""Without it, the reserve has the size that it had up to 0.6.0, so that tasks which fit a host still do."""
LIMIT_BUILD_CACHE: Final = "limit-build-cache"
_OF_AN_EARLIER_RUN: Final = ("engine.db", "records", "containers")


def new_defaults(data_root: Path) -> frozenset[str]:
    """Those that apply. Call before the engine writes to its data root. Blocks."""
    markers = [
        data_root / ROTATE_LOGS,
        data_root / RESERVE_HOST,
        data_root / LARGER_RESERVE,
        data_root / LIMIT_BUILD_CACHE,
    ]
    if not any((data_root / name).exists() for name in _OF_AN_EARLIER_RUN):
        with contextlib.suppress(OSError):  # the engine reports a full or read-only disk
            for marker in markers:
                marker.touch(mode=0o600)
    return frozenset(marker.name for marker in markers if marker.exists())
