"""Runs a command as root of a new user namespace, as LXC starts an unprivileged container.

Run as root by `python -I -S userns.py FIRST_ID COUNT PATHS COMMAND...` in a new mount namespace (see hosts.py). PATHS
is a JSON list of directories that the command must reach. Standard library only.
"""

import json
import os
import stat
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))

from lab.init import MS_BIND, MS_REC, drop_inherited, mount


def make_reachable(paths: list[Path]) -> None:
    """Python or the project may lie in root's home. Cover such directories with ones that contain only `paths`."""
    opened = {path: os.open(path, os.O_PATH) for path in sorted(paths)}
    for path, descriptor in opened.items():
        for parent in reversed(path.parents):
            parent.mkdir(mode=0o755, exist_ok=True)
            if not parent.stat().st_mode & stat.S_IXOTH:
                mount("tmpfs", str(parent), "tmpfs", 0, "mode=755")
        if not path.exists():
            path.mkdir()
            mount(f"/proc/self/fd/{descriptor}", str(path), flags=MS_BIND | MS_REC)


def enter(first_id: int, count: int) -> None:
    """Only a process outside the namespace may write its ID maps."""
    wait, entered = os.pipe()
    pid = os.getpid()
    if (helper := os.fork()) == 0:
        os.close(entered)
        os.read(wait, 1)
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{pid}/{name}").write_text(f"0 {first_id} {count}\n")
        os._exit(0)
    os.unshare(os.CLONE_NEWUSER)
    os.close(entered)
    os.waitpid(helper, 0)
    os.setgroups([])
    os.setresgid(0, 0, 0)
    os.setresuid(0, 0, 0)


if __name__ == "__main__":
    drop_inherited()  # inside the namespace, the kernel locks inherited mounts
    make_reachable([Path(path).resolve() for path in json.loads(sys.argv[3])])
    os.chdir("/")
    enter(int(sys.argv[1]), int(sys.argv[2]))
    os.execvp(sys.argv[4], sys.argv[4:])
