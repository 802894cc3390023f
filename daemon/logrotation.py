"""Container logs are rotated by default on a data root that this release or a later one has created. An upgrade must
not begin to discard the logs of an existing installation."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final

MARKER: Final = "rotate-logs"
"""An empty file in the data root."""
_OF_AN_EARLIER_RUN: Final = ("engine.db", "records", "containers")


def rotates_by_default(data_root: Path) -> bool:
    """Call before the engine writes to its data root. Blocks."""
    marker = data_root / MARKER
    if not any((data_root / name).exists() for name in _OF_AN_EARLIER_RUN):
        with contextlib.suppress(OSError):  # the engine reports a full or read-only disk
            marker.touch(mode=0o600)
    return marker.exists()
