"""The names of volumes that Shoal sets aside or restores. Pure."""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime

from base.clock import NS

_STEM_MAX = 200


def with_suffix(name: str, suffix: str) -> str:
    if len(name) > _STEM_MAX:  # a directory name has at most 255 bytes
        name = f"{name[:_STEM_MAX]}-{hashlib.sha256(name.encode()).hexdigest()[:12]}"
    return f"{name}.{suffix}"


def old_copy_name(name: str, time_ns: int, kind: str = "old") -> str:
    """`data.old-20260131T120000Z`."""
    return with_suffix(name, f"{kind}-{datetime.fromtimestamp(time_ns // NS, UTC):%Y%m%dT%H%M%SZ}")
