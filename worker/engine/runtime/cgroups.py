"""Where the cgroups of a container are, of version 1 or 2."""

from __future__ import annotations

from pathlib import Path

import msgspec

CGROUPS = Path("/sys/fs/cgroup")


class Groups(msgspec.Struct, frozen=True):
    """Where the cgroup of a process is."""

    version: int
    controllers: dict[str, Path] = msgspec.field(default_factory=dict)
    """v1: controller -> directory; v2: all under ``."""

    def directory(self, controller: str) -> Path:
        return self.controllers.get(controller if self.version == 1 else "", Path("/nonexistent"))


def find_groups(text: str, root: Path) -> Groups:
    """From the text of /proc/<pid>/cgroup. Mounted v1 controllers win."""
    controllers: dict[str, Path] = {}
    unified = ""
    for line in text.splitlines():
        _, names, path = line.split(":", 2)
        for name in names.split(","):
            if not name:
                unified = path
            elif (root / name).is_dir():
                controllers[name] = root / name / path.lstrip("/")
    if controllers:
        return Groups(1, controllers)
    return Groups(2, {"": root / unified.lstrip("/")})
