"""Finds out whether a process runs a program or library that an update has replaced."""

from pathlib import Path

_DELETED = " (deleted)"


def replaced_files(pid: int) -> set[str]:
    """Empty if the process has ended, or may not be inspected. Blocking."""
    try:
        return deleted_code(Path(f"/proc/{pid}/maps").read_text(errors="replace"))
    except OSError:
        return set()


def deleted_code(maps: str) -> set[str]:
    """The paths in a listing of proc_pid_maps(5)."""
    paths = set()
    for line in maps.splitlines():
        if not line.endswith(_DELETED):
            continue
        _, permissions, _, _, _, path = line.removesuffix(_DELETED).split(maxsplit=5)
        # Shared memory and code that is generated at run time are listed as deleted from the start.
        if permissions == "r-xp" and not path.startswith("/memfd:"):
            paths.add(path)
    return paths
