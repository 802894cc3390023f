"""The abilities of this machine and the daemon's own rights: read once at start and passed to the pure spec builder."""

import contextlib
import os
import posixpath
import re
import resource
import shutil
import stat
from collections.abc import Mapping
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from api.rules.specs.architectures import architecture_of
from base.usernamespace import is_in_user_namespace
from worker.engine.runtime import apparmor, capabilities

RLIMITS: Mapping[str, int] = {
    name.removeprefix("RLIMIT_").lower(): getattr(resource, name)
    for name in dir(resource)
    if name.startswith("RLIMIT_") and name != "RLIMIT_OFILE"
}


class Host(msgspec.Struct, frozen=True):
    """Bounds the daemon can't hand out more than."""

    capabilities: frozenset[str] = frozenset(capabilities.ALL)
    hard_limits: Mapping[str, int] = msgspec.field(default_factory=dict)
    """Docker's rlimit name (`nofile`) -> hard limit, -1 for none; only consulted without CAP_SYS_RESOURCE."""
    oom_score_adj_min: int = -1000
    cgroup_version: int = 1
    memory: bool = True
    """Cgroups limit memory; likewise the next two fields. With version 2, the machine's administrator decides on the
    controllers."""
    cpu: bool = True
    cpuset: bool = True
    blkio_weight: bool = False
    blkio_throttle: bool = True
    swap_limit: bool = True
    realtime: bool = True
    """Cgroups limit real-time processes."""
    pids: bool = True
    readonly_below: bool = True
    """A read-only mount can make mounts below read-only, too."""
    masked: tuple[str, ...] = ()
    """Paths that reveal other work on this machine's CPUs, and their heat."""
    init: str = ""
    """The program for pid 1 of containers with HostConfig.Init: static, because the program runs in their roots."""
    kernel_tcp: bool = False
    """Cgroups limit the memory of TCP's buffers."""
    all_ids: bool = True
    """The daemon sees every user and group; in a user namespace of its own it does not."""
    architecture: str = "amd64"
    """As images name it."""
    kernel: tuple[int, ...] = (6, 1)
    """Major and minor version."""
    apparmor: bool = False
    """AppArmor exists and is switched on."""
    apparmor_default: str = ""
    """The profile of containers for which none is named; empty where the engine can load none."""


class DeviceNode(msgspec.Struct, frozen=True):
    """A device in a container."""

    path: str
    type: str
    """`c` or `b`."""
    major: int
    minor: int
    mode: int = 0o666
    uid: int = 0
    gid: int = 0
    access: str = "rwm"
    source: str = ""
    """The path on the host, if known."""


INITS = ("docker-init", "tini-static")
"""Suitable programs: Docker's own, Debian's."""


def read_host(cgroups: Path = Path("/sys/fs/cgroup")) -> Host:
    """Read the bounds of this process and the cgroup controllers of this machine."""
    mask = 0
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapBnd:"):
            mask = int(line.split()[1], 16)
    allowed = capabilities.from_mask(mask)
    version = 2 if (cgroups / "cgroup.controllers").exists() else 1
    if version == 2:
        controllers = set((cgroups / "cgroup.controllers").read_text().split())
    else:
        controllers = {name for name in ("memory", "cpu", "cpuset", "pids") if (cgroups / name).exists()}
    all_ids = not is_in_user_namespace()
    minimum = -1000
    if "CAP_SYS_RESOURCE" not in allowed or not all_ids:  # the capability counts only in the host's user namespace
        minimum = _lowest_unprivileged_oom_score()
    return Host(
        capabilities=allowed,
        hard_limits={name: resource.getrlimit(number)[1] for name, number in RLIMITS.items()},
        oom_score_adj_min=minimum,
        cgroup_version=version,
        memory="memory" in controllers,
        cpu="cpu" in controllers,
        cpuset="cpuset" in controllers,
        pids="pids" in controllers,
        blkio_weight="io" in controllers or (cgroups / "blkio/blkio.weight").exists(),
        blkio_throttle="io" in controllers or (cgroups / "blkio/blkio.throttle.read_bps_device").exists(),
        realtime=version == 1 and (cgroups / "cpu/cpu.rt_period_us").exists(),
        swap_limit=(version == 2 and "memory" in controllers)
        or (cgroups / "memory/memory.memsw.limit_in_bytes").exists(),
        readonly_below=_kernel_version() >= (5, 12),
        masked=tuple(map(str, sorted(Path("/sys/devices/system/cpu").glob("cpu*/thermal_throttle")))),
        init=next((program for name in INITS if (program := shutil.which(name)) is not None), ""),
        kernel_tcp=version == 1 and (cgroups / "memory/memory.kmem.tcp.limit_in_bytes").exists(),
        all_ids=all_ids,
        architecture=architecture_of(os.uname().machine),
        kernel=_kernel_version(),
        apparmor=apparmor.is_enabled(),
        apparmor_default=apparmor.DEFAULT if all_ids and apparmor.parser() else "",
    )


def _lowest_unprivileged_oom_score() -> int:
    """The daemon's own score, or 0 if that is lower and the kernel allows it. The kernel does not show its limit."""
    score = Path("/proc/self/oom_score_adj")
    own = int(score.read_text())
    if own <= 0:
        return own
    try:
        score.write_text("0")
    except OSError:
        return own
    score.write_text(str(own))
    return 0


def _kernel_version() -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])


def memory_nodes(online: Path = Path("/sys/devices/system/node/online")) -> set[int]:
    """Numbers of the memory nodes; a single node for a kernel without such numbers."""
    try:
        text = online.read_text().strip()
    except OSError:
        return {0}
    nodes: set[int] = set()
    for part in text.split(","):
        first, _, last = part.partition("-")
        nodes.update(range(int(first), int(last or first) + 1))
    return nodes


def device_node(on_host: str, in_container: str = "", access: str = "rwm") -> DeviceNode:
    """The device `on_host` for `--device HOST:CONTAINER:ACCESS`.

    Raises:
        InvalidArgument: the device is missing, or ACCESS has other letters than r, w and m.
    """
    if not access or set(access) - set("rwm"):
        raise InvalidArgument(f"invalid device mode: {access}")
    try:
        device_stat = os.stat(on_host)
    except OSError as error:
        raise InvalidArgument(
            f'error gathering device information while adding custom device "{on_host}": {str(error.strerror).lower()}'
        ) from None
    if not (stat.S_ISCHR(device_stat.st_mode) or stat.S_ISBLK(device_stat.st_mode)):
        raise InvalidArgument(
            f'error gathering device information while adding custom device "{on_host}": not a device node'
        )
    return DeviceNode(
        path=in_container or on_host,
        type="c" if stat.S_ISCHR(device_stat.st_mode) else "b",
        major=os.major(device_stat.st_rdev),
        minor=os.minor(device_stat.st_rdev),
        mode=stat.S_IMODE(device_stat.st_mode),
        uid=device_stat.st_uid,
        gid=device_stat.st_gid,
        access=access,
        source=on_host,
    )


def device_nodes(on_host: str, in_container: str = "", access: str = "rwm") -> list[DeviceNode]:
    """As `device_node`, and for a directory (`/dev/snd`) all devices in it. Raises InvalidArgument."""
    within = all_devices(Path(on_host)) if os.path.isdir(on_host) else []
    if not within:
        return [device_node(on_host, in_container, access)]
    paths = [(node.path, posixpath.relpath(node.path, on_host)) for node in within]
    return [device_node(path, posixpath.join(in_container or on_host, below), access) for path, below in paths]


def all_devices(root: Path = Path("/dev")) -> list[DeviceNode]:
    """Every device node of the host, for a privileged container, without file systems below /dev (pts, shm, mqueue)."""
    nodes = []
    for directory, names, files in os.walk(root):
        names[:] = [name for name in names if not os.path.ismount(os.path.join(directory, name))]
        for name in files:
            path = os.path.join(directory, name)
            if name != "console" and not os.path.islink(path):
                with contextlib.suppress(FileNotFoundError):  # gone meanwhile
                    mode = os.lstat(path).st_mode
                    if stat.S_ISCHR(mode) or stat.S_ISBLK(mode):
                        nodes.append(device_node(path))
    return nodes
