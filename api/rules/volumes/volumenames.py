"""The names of volumes that Shoal sets aside or restores. Pure."""

import hashlib
import re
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


def is_standby_copy_name(name: str) -> bool:
    """Return whether a node has given this name to a standby copy that it no longer refreshes."""
    return re.search(r"\.standby-\d{8}T\d{6}Z$", name) is not None


def bind_name(target: str) -> str:
    """A bind mount's name in snapshots, by its path in the container: `bind-var-www-1a2b3c4d` for /var/www."""
    readable = re.sub(r"[^A-Za-z0-9]+", "-", target).strip("-")[:100]
    return f"bind-{readable}-{hashlib.sha256(target.encode()).hexdigest()[:8]}"


def is_bind_name(name: str) -> bool:
    return re.fullmatch(r"bind-[A-Za-z0-9-]*-[0-9a-f]{8}", name) is not None
