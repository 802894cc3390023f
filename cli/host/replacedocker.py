"""What `shoal install --replace-docker` adds to a host, and `shoal uninstall` removes: dockerd's unit names and its
data directory, as symbolic links. Nothing of dockerd's is changed or removed."""

import os
import re
from pathlib import Path
from typing import Final

from api.errors import Conflict
from daemon.config.replacedocker import DOCKER_CONFIG_FILE, MARKER
from worker.engine.containers.dockerpaths import DATA, has_no_files

UNITS: Final = Path("/etc/systemd/system")
ALIASES: Final = {"docker.service": "shoald.service", "docker.socket": "shoald.socket"}


def check() -> None:
    """Raises Conflict if something of dockerd's is in the way."""
    data = Path(DATA)
    ours = MARKER.exists() and data.is_symlink()
    if not ours and (data.is_symlink() or data.is_mount() or not has_no_files(data)):
        raise Conflict(
            f"cannot replace Docker: {DATA} holds dockerd's data. Import it with `sudo shoal install` and "
            f"`sudo shoal import-docker` if you need it, then move it away: mv {DATA} {DATA}.old"
        )
    for alias in ALIASES:
        path = UNITS / alias
        if os.path.lexists(path) and not _is_ours(path):
            raise Conflict(f"cannot replace Docker: {path} exists. Move it away, or: sudo systemctl unmask {alias}")
        for drop_in in sorted(UNITS.glob(f"{alias}.d/*.conf")):
            if re.search(r"^\s*(ExecStart|ListenStream)\s*=", drop_in.read_text(errors="replace"), re.MULTILINE):
                raise Conflict(
                    f"cannot replace Docker: {drop_in} would apply to shoald, and overrides how it starts. "
                    f"Move its settings to {DOCKER_CONFIG_FILE}, and remove it"
                )


def link(unit_directory: Path, data_root: Path) -> None:
    """After `check`. Idempotent."""
    MARKER.parent.mkdir(parents=True, exist_ok=True)
    MARKER.write_text("shoald takes dockerd's place while this file exists. shoal uninstall removes it.\n")
    DOCKER_CONFIG_FILE.parent.mkdir(exist_ok=True)
    if not os.path.islink(DATA):
        for directory, _, _ in os.walk(DATA, topdown=False):
            os.rmdir(directory)
    targets = {UNITS / alias: unit_directory / unit for alias, unit in ALIASES.items()} | {Path(DATA): data_root}
    for path, target in targets.items():
        path.unlink(missing_ok=True)
        path.symlink_to(target)


def unlink() -> None:
    """Idempotent."""
    for alias in ALIASES:
        if _is_ours(UNITS / alias):
            (UNITS / alias).unlink()
    if MARKER.exists() and os.path.islink(DATA):
        os.unlink(DATA)
    MARKER.unlink(missing_ok=True)


def _is_ours(alias: Path) -> bool:
    return alias.is_symlink() and alias.readlink().name == ALIASES[alias.name]
