"""Where the cgroups of a container are, of version 1 or 2."""

from __future__ import annotations

from pathlib import Path

import msgspec

CGROUPS = Path("/sys/fs/cgroup")


class Groups(msgspec.Struct, frozen=True):
    """The directories of a cgroup."""

    version: int
    root: Path
    path: str

    def directory(self, controller: str) -> Path:
        return self.root / (controller if self.version == 1 else "") / self.path


def find_groups(cgroup: str, root: Path = CGROUPS) -> Groups:
    """`cgroup`: such as `/shoal/<id>`. /proc/<pid>/cgroup would be wrong for containers that create child cgroups."""
    return Groups(2 if (root / "cgroup.controllers").exists() else 1, root, cgroup.strip("/"))
