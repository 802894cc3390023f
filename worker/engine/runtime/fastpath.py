"""What `crun start` and `crun delete` do for a plain container, done by the monitor itself: it saves two programs for
each container. Standard library only.

crun keeps a container's files in a directory of its state root. The container waits for a byte in the pipe `exec.fifo`
there. That is so in all releases of crun 1; other runtimes are called. So is crun where anything is unusual: both
functions then return False, and have done nothing that disturbs crun.
"""

import os

ROOT = "/sys/fs/cgroup"
_UNIFIED = "unified"
"""The hierarchy of version 2 beside those of version 1. Where it is none, crun makes a plain directory there, which the
daemon removes."""


def start(state: str) -> bool:
    """Let a created container begin."""
    path = f"{state}/exec.fifo"
    try:
        fd = os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:  # the container has ended, or was started before
        return False
    try:
        os.unlink(path)
        return os.write(fd, b"\0") == 1
    except OSError:
        return False
    finally:
        os.close(fd)


def remove(state: str, cgroup: str, root: str = ROOT) -> bool:
    """Remove the cgroups and crun's files of an ended container. False while a process or a cgroup below is left."""
    if not cgroup.strip("/"):
        return False
    try:
        for hierarchy in _list_hierarchies(root):
            try:
                os.rmdir(f"{hierarchy}/{cgroup.strip('/')}")
            except FileNotFoundError:
                pass
        for name in os.listdir(state):
            os.unlink(f"{state}/{name}")
        os.rmdir(state)
    except OSError:
        return False
    return True


def _list_hierarchies(root: str) -> list[str]:
    if os.path.exists(f"{root}/cgroup.controllers"):
        return [root]
    unified = [_UNIFIED] if os.path.exists(f"{root}/{_UNIFIED}/cgroup.controllers") else []
    names = sorted(os.listdir(root), key=lambda name: name != "systemd")  # containers with systemd have cgroups there
    return [f"{root}/{name}" for name in [*unified, *(name for name in names if name != _UNIFIED)]]
