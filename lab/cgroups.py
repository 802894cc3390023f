"""A lab's cgroups: a subtree for each host, by which `down` finds every process of the lab.

Invariant: every process of a lab, containers included, lives below `shoal-lab/<lab>` in each hierarchy. So `kill` finds
all processes even without the state file. Both cgroup v1 (also "hybrid") and pure v2 work; in a hybrid setup the hosts
see v1 only.
"""

import contextlib
import fcntl
import os
import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from lab.paths import CGROUP, RUN, LabError

V2_LEAF = "system"
"""In v2, a cgroup with children can't have processes. The host's own processes live in this child."""
CPU_PERIOD_US = 100_000
"""The kernel's default period of a CPU quota."""


@dataclass(frozen=True)
class Hierarchy:
    """One mounted cgroup hierarchy of the machine."""

    mount: Path
    options: tuple[str, ...]
    """v1: the controllers, or `name=…` for a named hierarchy; v2: empty."""
    v2: bool


def parse_mountinfo(text: str) -> list[Hierarchy]:
    """Hierarchies in the text of a mountinfo file. Where v1 exists, a v2 mount beside it ("unified") is left out."""
    found: dict[tuple[str, ...], Hierarchy] = {}
    for line in text.splitlines():
        left, _, right = line.partition(" - ")
        mount = Path(left.split()[4])
        kind, _, super_options = right.split(" ", 2)
        if kind == "cgroup2":
            found.setdefault((), Hierarchy(mount=mount, options=(), v2=True))
        elif kind == "cgroup":
            general = {"rw", "ro", "xattr", "clone_children", "noprefix"}
            options = tuple(o for o in super_options.split(",") if o not in general and not o.startswith("release_"))
            found.setdefault(options, Hierarchy(mount=mount, options=options, v2=False))
    old = [h for h in found.values() if not h.v2]
    return old or list(found.values())


def hierarchies() -> list[Hierarchy]:
    """The machine's hierarchies; LabError if there are none."""
    found = parse_mountinfo(Path("/proc/self/mountinfo").read_text())
    if not found:
        raise LabError("no cgroup hierarchy is mounted")
    return found


def create(lab: str, host: str) -> list[Path]:
    """Make the host's subtree in each hierarchy; returns the directories that the host's first process must enter."""
    with _common_parent():
        return [_subtree(hierarchy, lab, host) for hierarchy in hierarchies()]


def hand_over(directories: list[Path], owner: int) -> None:
    """Give a host's cgroups to the root user of its user namespace, as LXC does."""
    for directory in directories:
        if (directory / "cpuset.mems").exists() and (directory / "cgroup.clone_children").exists():
            (directory / "cgroup.clone_children").write_text("1")
        for name in ("", "cgroup.procs", "tasks", "cgroup.subtree_control", "cgroup.threads"):
            if (directory / name).exists():
                os.chown(directory / name, owner, owner)


def _subtree(hierarchy: Hierarchy, lab: str, host: str) -> Path:
    path = hierarchy.mount
    for part in (CGROUP, lab, host):
        if hierarchy.v2:
            _delegate(path)
        path = path / part
        path.mkdir(exist_ok=True)
        if "cpuset" in hierarchy.options:
            _inherit_cpuset(path)
    return path


@contextlib.contextmanager
def _common_parent() -> Iterator[None]:
    """Lock the parent directory of all labs.

    The last lab removes this parent. Without the lock it could do so just before another lab makes its own directory
    there.
    """
    lock = os.open(RUN.parent, os.O_RDONLY)  # this directory always exists, so the lock leaves no file behind
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def entries(lab: str, host: str) -> list[Path]:
    """The directories a further process of a running host must enter."""
    return [
        h.mount / CGROUP / lab / host / (V2_LEAF if h.v2 else "")
        for h in hierarchies()
        if (h.mount / CGROUP / lab / host).is_dir()
    ]


def processes(lab: str, host: str | None = None) -> set[int]:
    """Process ids (this machine's numbers) in the lab or in one of its hosts."""
    found: set[int] = set()
    for directory in _directories(lab, host):
        try:
            found.update(int(line) for line in (directory / "cgroup.procs").read_text().split())
        except OSError:  # removed under our eyes
            continue
    return found - {0}


def kill(lab: str, host: str | None = None, *, timeout_s: float = 20.0) -> None:
    """End every process of the lab or host at once and wait until none is left; LabError if some will not die."""
    deadline = time.monotonic() + timeout_s
    while True:
        for directory in _directories(lab, host):
            frozen = directory / "freezer.state"
            if frozen.exists():  # a frozen process does not hear SIGKILL in v1
                frozen.write_text("THAWED")
        left = processes(lab, host)
        if not left:
            return
        if time.monotonic() > deadline:
            raise LabError(f"processes of lab {lab} did not exit: {sorted(left)}")
        # All are stopped first: a monitor that still ran would write down the end of its container.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
        time.sleep(0.02)


def remove(lab: str, host: str | None = None, *, timeout_s: float = 10.0) -> None:
    """Remove the empty subtree of the lab or host, and the common parent after the last lab."""
    deadline = time.monotonic() + timeout_s
    while True:
        for directory in list(_directories(lab, host)):
            try:
                directory.rmdir()
            except OSError:  # a process that is just ending may still be in the cgroup
                continue
        if not any(True for _ in _directories(lab, host)):
            break
        if time.monotonic() > deadline:
            raise LabError(f"cgroups of lab {lab} cannot be removed: {[str(d) for d in _directories(lab, host)]}")
        time.sleep(0.02)
    if host is None:
        with _common_parent():
            for hierarchy in hierarchies():
                with contextlib.suppress(OSError):  # another lab uses the directory, or the directory never existed
                    (hierarchy.mount / CGROUP).rmdir()


def limit_cpu(lab: str, host: str, percent: float | None) -> None:
    """Give a host and its containers at most this share of one core. None removes the limit."""
    quota_us = None if percent is None else round(CPU_PERIOD_US * percent / 100)
    for hierarchy in hierarchies():
        directory = hierarchy.mount / CGROUP / lab / host
        if hierarchy.v2:
            (directory / "cpu.max").write_text(f"{quota_us or 'max'} {CPU_PERIOD_US}")
        elif "cpu" in hierarchy.options:
            (directory / "cpu.cfs_quota_us").write_text(str(quota_us or -1))


def processor_s(lab: str, host: str) -> float:
    """The CPU time of all that ever ran on a host, in seconds."""
    return _cpu_usage_s(_cpu_accounting(lab, host))


def engine_cpu_s(lab: str, host: str) -> float:
    """The same without the containers' own processes."""
    root = _cpu_accounting(lab, host)
    containers = [child for child in root.iterdir() if child.is_dir() and child.name != V2_LEAF]
    return _cpu_usage_s(root) - sum(map(_cpu_usage_s, containers))


def _cpu_accounting(lab: str, host: str) -> Path:
    for hierarchy in sorted(hierarchies(), key=lambda each: each.v2):  # beside version 1, containers don't use 2
        directory = hierarchy.mount / CGROUP / lab / host
        if (directory / ("cpu.stat" if hierarchy.v2 else "cpuacct.usage")).exists():
            return directory
    raise LabError(f"no cgroup of host {host} counts CPU time")


def _cpu_usage_s(directory: Path) -> float:
    if (usage := directory / "cpuacct.usage").exists():
        return int(usage.read_text()) / 1e9
    return int(dict(line.split() for line in (directory / "cpu.stat").read_text().splitlines())["usage_usec"]) / 1e6


def _directories(lab: str, host: str | None) -> Iterator[Path]:
    """Cgroup directories below the lab (or host), deepest first."""
    for hierarchy in hierarchies():
        top = hierarchy.mount / CGROUP / lab / (host or "")
        if top.is_dir():
            for path, _, _ in os.walk(top, topdown=False):
                yield Path(path)


def _inherit_cpuset(path: Path) -> None:
    """A v1 cpuset takes no process before its cpus and mems are set."""
    for name in ("cpuset.cpus", "cpuset.mems"):
        value = (path / name).read_text().strip()
        if not value:
            (path / name).write_text((path.parent / name).read_text())


def _delegate(path: Path) -> None:
    """Enable the controllers of a v2 cgroup for its children, as far as the kernel allows."""
    for controller in (path / "cgroup.controllers").read_text().split():
        try:
            (path / "cgroup.subtree_control").write_text(f"+{controller}")
        except OSError:  # some cannot be delegated (threads, real-time tasks): hosts go without
            continue
