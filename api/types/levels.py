"""All feature levels: what the members of a swarm understand during an upgrade. `Node.has_level` asks for one.

A member that decodes a spec of a later release drops unknown fields without a word. A service would run without its
health check, and a follower's copy of the store would differ from the leader's. So each node reports its level, and
specs that need a higher level are kept from the node. Pure.
"""

from typing import Any, NamedTuple

import msgspec

from api.types.base import Levels, fields_of

LEVEL = 12
"""The level of this release. Releases without a reported level have level 0."""
OLDEST_RELEASE, OLDEST_LEVEL = "0.10.0", 11
"""The release before this one. No older node takes part in a swarm with this release (`manager.releasegate`)."""
LEVEL_HEADER = "Shoal-Level"
"""The level of a client's release. Those up to 0.9.0 send none."""
CLIENT_TOO_OLD = f"this client is too old for the swarm's release: upgrade shoal to {OLDEST_RELEASE} or later"

# A feature that the oldest release lacks gets its constant here. Delete it and its uses when OLDEST_LEVEL reaches it.
ALL_DATA_LEVEL = 12
"""Backups have single files, and paths outside a project (`BackupOrder.paths`)."""
RESTORED_COPY_LEVEL = 12
"""`RestoreOrder.copy_of`."""
EXTRA_BACKUP_LEVEL = 12
"""`BackupOrder.is_extra`."""


class Need(NamedTuple):
    """The level needed by a spec, and the field behind this need."""

    level: int = 0
    field: str = ""


def level_needed_by(spec: Any, path: str = "") -> Need:
    """The highest need in a spec, at any depth; `Need()` if every release knows the whole spec."""
    if isinstance(spec, (list, dict)):
        items = spec.values() if isinstance(spec, dict) else spec
        return max((level_needed_by(item, path) for item in items if isinstance(item, msgspec.Struct)), default=Need())
    if not isinstance(spec, msgspec.Struct):
        return Need()
    levels: Levels = getattr(type(spec), "level", {})
    highest = Need()
    for field in fields_of(type(spec)):
        value = getattr(spec, field.name)
        if not value and value is not False and not (value == 0 and field.default is None):
            continue
        name = f"{path}.{field.encode_name}" if path else field.encode_name
        level = max(levels.get(field.name, 0) if value != field.default else 0, levels.get(f"{field.name}={value}", 0))
        if levels and isinstance(value, list):  # options, each a list that begins with its name
            names = [option[0] for option in value if isinstance(option, list) and option]
            level = max([level, *(levels.get(f"{field.name}={option}", 0) for option in names)])
        if levels and isinstance(value, dict):  # labels
            level = max([level, *(levels.get(f"{field.name}={key}", 0) for key in value)])
        highest = max(highest, Need(level, name) if level else Need(), level_needed_by(value, name))
    return highest
