"""The daemon's own mount namespace on machines with "hybrid" cgroups.

crun refuses to run if /sys/fs/cgroup/unified is mounted beside v1 controllers. In this case the daemon takes a mount
namespace of its own and unmounts the directory, before it has any thread; monitors and containers inherit the view. A
restarted daemon joins the namespace of the monitors still alive, because the overlay mounts of their containers and
plugins are visible only there. Without monitors it joins the HTTP proxy, whose overlay network is mounted there. On
hosts with pure v1 or v2 cgroups nothing is done.
"""

import os
from pathlib import Path

from base.libc import last_error, libc

MS_REC, MS_SLAVE = 0x4000, 0x80000
MS_NOSUID, MS_NODEV, MS_NOEXEC = 2, 4, 8
MNT_DETACH = 2
UNIFIED = Path("/sys/fs/cgroup/unified")
MONITORS = ("m/*/monitor.pid", "p/m/*/monitor.pid")
"""Of containers and of plugins, below the exec root."""
PROXY_PID, PROXY_CONFIG = "http/haproxy.pid", "http/haproxy.cfg"


def enter_private_mount_namespace(exec_root: Path | None = None) -> bool:
    """Call first thing in `main`, before any thread. `exec_root` may have monitors of an earlier daemon.

    Returns:
        Whether the process is in a namespace of its own now.

    Raises:
        OSError: the kernel refuses (no CAP_SYS_ADMIN).
    """
    monitor = _live_monitor(exec_root) if exec_root is not None else None
    if monitor is not None:
        return _join_namespace_of(monitor)
    if not is_hybrid():
        return False
    if exec_root is not None and (proxy := _live_proxy(exec_root)) is not None:
        return _join_namespace_of(proxy)
    os.unshare(os.CLONE_NEWNS)
    # Mounts of the machine still arrive here, ours stay here.
    if libc.mount(b"none", b"/", None, MS_REC | MS_SLAVE, None) != 0:
        raise last_error("mount(MS_SLAVE) /")
    if libc.umount2(os.fsencode(UNIFIED), MNT_DETACH) != 0:
        raise last_error(f"umount {UNIFIED}")
    # crun takes this path for the v2 hierarchy and makes plain directories there: a tmpfs of our own holds them.
    if libc.mount(b"tmpfs", os.fsencode(UNIFIED), b"tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, b"mode=755") != 0:
        raise last_error(f"mount(tmpfs) {UNIFIED}")
    return True


def is_hybrid() -> bool:
    """Whether cgroup v2 is mounted beside v1 controllers."""
    return (UNIFIED / "cgroup.controllers").exists() and not Path("/sys/fs/cgroup/cgroup.controllers").exists()


def _live_monitor(exec_root: Path) -> int | None:
    """The pid of any monitor of this exec root in another mount namespace."""
    ours = os.stat("/proc/self/ns/mnt").st_ino
    for file in [file for pattern in MONITORS for file in exec_root.glob(pattern)]:
        try:
            pid = int(file.read_text())
            command = Path(f"/proc/{pid}/cmdline").read_bytes()
            if b"zygote.py" in command and os.stat(f"/proc/{pid}/ns/mnt").st_ino != ours:
                return pid
        except OSError, ValueError:
            continue  # the monitor has ended
    return None


def _live_proxy(exec_root: Path) -> int | None:
    """A container's process may have the same arguments, but not our PID namespace."""
    try:
        pid = int((exec_root / PROXY_PID).read_text())
        is_ours = os.fsencode(exec_root / PROXY_CONFIG) in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        shared = [os.path.samefile(f"/proc/{pid}/ns/{kind}", f"/proc/self/ns/{kind}") for kind in ("pid", "mnt")]
    except OSError, ValueError:
        return None
    return pid if is_ours and shared == [True, False] else None


def _join_namespace_of(pid: int) -> bool:
    fd = os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.setns(fd, os.CLONE_NEWNS)
    finally:
        os.close(fd)
    return True
