"""Where the cgroups of a container are, of version 1 or 2."""

import os
from pathlib import Path

import msgspec

CGROUPS = Path("/sys/fs/cgroup")


class Groups(msgspec.Struct, frozen=True):
    """The directories of a cgroup."""

    version: int
    root: Path
    path: str

    def directory(self, controller: str) -> Path:
        return Path(self.file(controller, ""))

    def file(self, controller: str, name: str) -> str:
        """No `Path`: an idle node reads such files for each container, and building one costs as much as the read."""
        return f"{self.root}/{controller if self.version == 1 else ''}/{self.path}/{name}"


def find_groups(cgroup: str, root: Path = CGROUPS) -> Groups:
    """`cgroup`: such as `/shoal/<id>`. /proc/<pid>/cgroup would be wrong for containers that create child cgroups."""
    return Groups(2 if os.access(f"{root}/cgroup.controllers", os.F_OK) else 1, root, cgroup.strip("/"))
