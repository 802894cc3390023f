"""The OCI runtime specification of a container, built from our own settings. Pure.

Defaults are Docker's: mounts, masked paths, device rules, 14 capabilities, seccomp. The specification stays within the
daemon's own means (`Host`): capabilities beyond its bounding set are left out, rlimits are lowered to its hard limits.
"""

import posixpath
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.errors import InvalidArgument
from base.text import parse_whole_number
from worker.engine.idmap import SAME, IdMap, Range
from worker.engine.runtime import apparmor, seccomp
from worker.engine.runtime import capabilities as caps
from worker.engine.runtime.host import RLIMITS, DeviceNode, Host

PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
MIB = 1024 * 1024
DEFAULT_SHM_BYTES = 64 * MIB
DEFAULT_CGROUP_PARENT = "shoal"

MASKED_PATHS = (
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
)
"""Docker's; each host adds its `Host.masked`."""
READONLY_PATHS = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")


_THROTTLE_WARNINGS = {
    "weightDevice": "Block I/O weight_device or the cgroup is not mounted. Weight-device",
    "throttleReadBpsDevice": "BPS Block I/O read limit or the cgroup is not mounted. Block I/O BPS read limit",
    "throttleWriteBpsDevice": "BPS Block I/O write limit or the cgroup is not mounted. Block I/O BPS write limit",
    "throttleReadIOPSDevice": "IOPS Block read limit or the cgroup is not mounted. Block I/O IOPS read limit",
    "throttleWriteIOPSDevice": "IOPS Block write limit or the cgroup is not mounted. Block I/O IOPS write limit",
}


class User(msgspec.Struct, frozen=True):
    """Numeric, from `users.resolve`."""

    uid: int = 0
    gid: int = 0
    additional_gids: Sequence[int] = ()


class Rlimit(msgspec.Struct, frozen=True):
    """`HostConfig.Ulimits`: name without RLIMIT_ in lower case; -1 is unlimited."""

    name: str
    soft: int
    hard: int


class Mount(msgspec.Struct, frozen=True):
    """An additional mount. At the path of a default mount, it replaces the default mount."""

    target: str
    source: str = ""
    type: str = "bind"
    """`bind`, `tmpfs`, ..."""
    options: Sequence[str] = ()
    """`ro`, `rprivate`, `size=64m`, ...; a bind is recursive by default."""


class ProcessSettings(msgspec.Struct, frozen=True):
    """A process: a container's main process or an exec."""

    args: Sequence[str]
    env: Sequence[str] = ()
    """The complete environment; see `build_environment` for Docker's defaults."""
    cwd: str = "/"
    user: User = User()
    tty: bool = False
    console_size: Sequence[int] | None = None
    """Height and width of the terminal from the start."""
    capabilities: Sequence[str] = caps.DEFAULT
    """See `capabilities.choose`."""
    no_new_privileges: bool = False
    apparmor: str = ""
    """The profile to run under, on hosts with AppArmor; empty: that of the daemon."""
    rlimits: Sequence[Rlimit] = ()
    oom_score_adj: int = 0
    """Always set, also 0: otherwise the process would inherit the daemon's score."""


class Throttle(msgspec.Struct, frozen=True):
    """A limit of a block device: bytes or operations per second, or a weight."""

    major: int
    minor: int
    value: int


class Resources(msgspec.Struct, frozen=True):
    """Limits; None is no limit. Also for live updates (`oci_resources`)."""

    memory: int | None = None
    """Bytes."""
    memory_swap: int | None = None
    """Bytes of memory and swap together; -1 is unlimited swap. Unset with `memory`: twice the memory."""
    memory_reservation: int | None = None
    memory_swappiness: int | None = None
    oom_kill_disable: bool = False
    cpu_shares: int | None = None
    cpu_quota: int | None = None
    """Microseconds in each period."""
    cpu_period: int | None = None
    cpuset_cpus: str = ""
    cpuset_mems: str = ""
    cpu_realtime_period: int | None = None
    cpu_realtime_runtime: int | None = None
    """Microseconds in each real-time period."""
    kernel_memory_tcp: int | None = None
    pids_limit: int | None = None
    """-1 is unlimited."""
    blkio_weight: int | None = None
    throttles: Mapping[str, Sequence[Throttle]] = msgspec.field(default_factory=dict)
    """By the name of OCI's list: `weightDevice`, `throttleReadBpsDevice`, ..."""


class ContainerSettings(msgspec.Struct, frozen=True):
    """The input for a container's specification."""

    id: str
    process: ProcessSettings
    rootfs: Path
    """Mounted root, absolute."""
    readonly_rootfs: bool = False
    privileged: bool = False
    """All devices, nothing masked, no seccomp, writable /sys and cgroups. The capabilities are the caller's:
    `capabilities.choose(privileged=True)`."""
    hostname: str = ""
    """Not set with the host's uts namespace."""
    domainname: str = ""
    mounts: Sequence[Mount] = ()
    netns: Path | None = None
    """None shares the host's."""
    new_netns: bool = False
    """A namespace of its own instead, with only a loopback link."""
    pid_ns: str = ""
    """ "" is private, `host`, or the path of another namespace (`/proc/<pid>/ns/pid`)."""
    ipc_ns: str = ""
    uts_ns: str = ""
    shm_bytes: int = DEFAULT_SHM_BYTES
    """Size of /dev/shm; 0 for no /dev/shm."""
    resources: Resources = Resources()
    devices: Sequence[DeviceNode] = ()
    """See `host.device_node`, and `host.all_devices` for privileged containers."""
    device_rules: Sequence[str] = ()
    """More cgroup rules: `c 1:3 rwm`."""
    sysctls: Mapping[str, str] = msgspec.field(default_factory=dict)
    masked_paths: Sequence[str] | None = None
    """None: Docker's."""
    readonly_paths: Sequence[str] | None = None
    seccomp_profile: str | Mapping[str, Any] = "default"
    """`default`, `unconfined`, or an OCI `linux.seccomp` object."""
    writable_cgroups: bool = False
    """Also without `privileged`."""
    own_cgroups: bool | None = None
    """A cgroup namespace of its own; None: with version 2, except for privileged containers."""
    userns: Path | None = None
    """None shares the host's."""
    ids: IdMap = SAME
    """The mapping of this user namespace."""
    cgroup_parent: str = ""
    """Default `/shoal`; the container's cgroup is `<parent>/<id>`. Under systemd see `scopes.choose_cgroup`."""
    annotations: Mapping[str, str] = msgspec.field(default_factory=dict)


def build_environment(env: Sequence[str], *, hostname: str = "", tty: bool = False) -> list[str]:
    """Docker's PATH, HOSTNAME and TERM (with a tty), then `env`. A later entry replaces an earlier entry of the same
    name."""
    merged: dict[str, str] = {}
    defaults = [PATH, *([f"HOSTNAME={hostname}"] if hostname else []), *(["TERM=xterm"] if tty else [])]
    for entry in [*defaults, *env]:
        name, equals, _ = entry.partition("=")
        if equals:
            merged[name] = entry
        else:
            merged.pop(name, None)
    return list(merged.values())


def build(settings: ContainerSettings, host: Host) -> dict[str, Any]:
    """The content of config.json.

    Raises:
        InvalidArgument: a setting has an impossible value (unknown rlimit, malformed device rule, no command).
    """
    own_uts = settings.uts_ns == ""
    linux: dict[str, Any] = {
        "namespaces": _build_namespaces(settings, host),
        "cgroupsPath": cgroup_path(settings.id, settings.cgroup_parent),
        "resources": oci_resources(settings.resources, host) | {"devices": _device_rules(settings)},
        "devices": [device_of(node) for node in settings.devices if not _is_bound(node, host)],
    }
    if settings.userns is not None:
        linux |= {"uidMappings": _id_mappings(settings.ids.uids), "gidMappings": _id_mappings(settings.ids.gids)}
    sysctls = dict(settings.sysctls)
    host_root = settings.userns is None and host.all_ids
    if own_uts and settings.domainname and host_root:
        sysctls.setdefault("kernel.domainname", settings.domainname)
    if sysctls:
        linux["sysctl"] = sysctls
    if not settings.privileged:
        masked, readonly = settings.masked_paths, settings.readonly_paths
        linux["maskedPaths"] = [*MASKED_PATHS, *host.masked] if masked is None else list(masked)
        linux["readonlyPaths"] = list(READONLY_PATHS if readonly is None else readonly)
    profile = _resolve_seccomp(settings, host)
    if profile is not None:
        linux["seccomp"] = profile
    propagation = _root_propagation(settings.mounts)
    if propagation:
        linux["rootfsPropagation"] = propagation
    spec: dict[str, Any] = {
        "ociVersion": "1.0.2",
        "process": build_process(settings.process, host),
        "root": {"path": str(settings.rootfs), "readonly": settings.readonly_rootfs},
        "mounts": _build_mounts(settings, host),
        "linux": linux,
        "annotations": dict(settings.annotations),
    }
    if own_uts and settings.hostname:
        spec["hostname"] = settings.hostname
    if own_uts and settings.domainname and not host_root:
        # older runtimes need the sysctl, but only the host's root user may write it
        spec["domainname"] = settings.domainname
    return spec


def build_process(settings: ProcessSettings, host: Host) -> dict[str, Any]:
    """The OCI `process` object, for `build` and for an exec.

    Raises:
        InvalidArgument: no command, a relative directory, or an unknown rlimit.
    """
    if not settings.args:
        raise InvalidArgument("No command specified")
    if not settings.cwd.startswith("/"):
        raise InvalidArgument(f"the working directory '{settings.cwd}' is invalid, it needs to be an absolute path")
    bounding = [name for name in settings.capabilities if name in host.capabilities]
    # Only root starts with capabilities in force; other users can gain them (setuid files) up to the bounding set.
    effective = bounding if settings.user.uid == 0 else []
    result: dict[str, Any] = {
        "terminal": settings.tty,
        "user": {
            "uid": settings.user.uid,
            "gid": settings.user.gid,
            "additionalGids": list(settings.user.additional_gids),
        },
        "args": list(settings.args),
        "env": list(settings.env),
        "cwd": settings.cwd,
        "capabilities": {"bounding": bounding, "effective": effective, "permitted": effective},
        "noNewPrivileges": settings.no_new_privileges,
        "rlimits": [_build_rlimit(limit, host) for limit in settings.rlimits],
    }
    height, width = settings.console_size or (0, 0)
    if settings.tty and (height or width):
        result["consoleSize"] = {"height": height, "width": width}
    if settings.apparmor:
        result["apparmorProfile"] = settings.apparmor
    result["oomScoreAdj"] = max(settings.oom_score_adj, host.oom_score_adj_min)
    return result


def cgroup_path(container_id: str, parent: str = "") -> str:
    """A container's cgroup, below each controller's root. `..` in a parent leads no higher than the root."""
    clean = posixpath.normpath("/" + (parent.strip("/") or DEFAULT_CGROUP_PARENT))
    return posixpath.join(clean, container_id)


def oci_resources(resources: Resources, host: Host) -> dict[str, Any]:
    """The OCI `linux.resources` object without device rules. Limits beyond the machine are left out (see
    `resource_warnings`)."""
    memory: dict[str, Any] = {}
    if host.memory:
        memory |= {"limit": resources.memory, "reservation": resources.memory_reservation}
    if host.cgroup_version == 1:
        memory["swappiness"] = resources.memory_swappiness
        memory["disableOOMKiller"] = resources.oom_kill_disable or None
        memory["kernelTCP"] = resources.kernel_memory_tcp
    if host.swap_limit:
        swap = resources.memory_swap
        if swap is None and resources.memory and resources.memory > 0:
            swap = 2 * resources.memory
        memory["swap"] = swap
    cpu: dict[str, Any] = {
        "realtimePeriod": resources.cpu_realtime_period,
        "realtimeRuntime": resources.cpu_realtime_runtime,
    }
    if host.cpu:
        cpu |= {"shares": resources.cpu_shares, "quota": resources.cpu_quota, "period": resources.cpu_period}
    if host.cpuset:
        cpu |= {"cpus": resources.cpuset_cpus or None, "mems": resources.cpuset_mems or None}
    result: dict[str, Any] = {"memory": _omit_unset(memory), "cpu": _omit_unset(cpu)}
    # A new cgroup has no limit by default, and crun has no word for "no limit".
    if resources.pids_limit is not None and resources.pids_limit > 0 and host.pids:
        result["pids"] = {"limit": resources.pids_limit}
    result["blockIO"] = _block_io(resources, host)
    return {key: value for key, value in result.items() if value}


def _block_io(resources: Resources, host: Host) -> dict[str, Any]:
    result: dict[str, Any] = {}
    if resources.blkio_weight is not None and host.blkio_weight:
        result["weight"] = resources.blkio_weight
    for name, throttles in resources.throttles.items():
        word = "weight" if name == "weightDevice" else "rate"
        if throttles and throttles_devices(name, host):
            result[name] = [
                {"major": throttle.major, "minor": throttle.minor, word: throttle.value} for throttle in throttles
            ]
    return result


def throttles_devices(name: str, host: Host) -> bool:
    """Whether this machine has the limit of block devices with this name in OCI."""
    return host.blkio_weight if name == "weightDevice" else host.blkio_throttle


def resource_warnings(resources: Resources, host: Host) -> list[str]:
    """Docker's warnings for limits beyond this machine, which `oci_resources` leaves out."""
    warnings = []
    if resources.blkio_weight and not host.blkio_weight:
        warnings.append("Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.")
    for name, text in _THROTTLE_WARNINGS.items():
        if resources.throttles.get(name) and not throttles_devices(name, host):
            warnings.append(f"Your kernel does not support {text} discarded.")
    for wanted, works, text in (
        (resources.memory, host.memory, "memory limit capabilities or the cgroup is not mounted. Limitation"),
        (
            resources.memory_reservation,
            host.memory,
            "memory soft limit capabilities or the cgroup is not mounted. Limitation",
        ),
        (resources.cpu_shares, host.cpu, "CPU shares or the cgroup is not mounted. Shares"),
        (resources.cpu_quota or resources.cpu_period, host.cpu, "CPU CFS scheduler. CPU period/quota"),
        (resources.cpuset_cpus or resources.cpuset_mems, host.cpuset, "cpuset or the cgroup is not mounted. Cpuset"),
    ):
        if wanted and not works:
            warnings.append(f"Your kernel does not support {text} discarded.")
    if resources.memory_swap and resources.memory_swap > 0 and host.memory and not host.swap_limit:
        warnings.append(
            "Your kernel does not support swap limit capabilities or the cgroup is not mounted. "
            "Memory limited without swap."
        )
    if host.cgroup_version != 1:
        if resources.memory_swappiness is not None:
            warnings.append(
                "Your kernel does not support memory swappiness capabilities or the cgroup is not mounted. "
                "Memory swappiness discarded."
            )
        if resources.oom_kill_disable:
            warnings.append("Your kernel does not support OomKillDisable. OomKillDisable discarded.")
        if resources.kernel_memory_tcp:
            warnings.append(
                "Your kernel does not support kernel memory TCP limit capabilities or the cgroup is not mounted. "
                "Limitation discarded."
            )
    if resources.pids_limit and resources.pids_limit > 0 and not host.pids:
        warnings.append(
            "Your kernel does not support PIDs limit capabilities or the cgroup is not mounted. PIDs limit discarded."
        )
    return warnings


def _omit_unset(values: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in values.items() if value is not None}


def _build_namespaces(settings: ContainerSettings, host: Host) -> list[dict[str, str]]:
    result: list[dict[str, str]] = [{"type": "mount"}]
    for kind, requested in (("pid", settings.pid_ns), ("ipc", settings.ipc_ns), ("uts", settings.uts_ns)):
        if requested == "":
            result.append({"type": kind})
        elif requested != "host":
            result.append({"type": kind, "path": requested})
    if settings.new_netns:
        result.append({"type": "network"})
    elif settings.netns is not None:
        result.append({"type": "network", "path": str(settings.netns)})
    if settings.userns is not None:
        result.append({"type": "user", "path": str(settings.userns)})
    own_cgroups = settings.own_cgroups
    if own_cgroups is None:  # a privileged container, too: it may change its own cgroup, the root of its view
        own_cgroups = host.cgroup_version == 2
    if own_cgroups:
        result.append({"type": "cgroup"})
    return result


def _id_mappings(ranges: Sequence[Range]) -> list[dict[str, int]]:
    return [{"containerID": id_range.inside, "hostID": id_range.outside, "size": id_range.size} for id_range in ranges]


def _build_mounts(settings: ContainerSettings, host: Host) -> list[dict[str, Any]]:
    rights = "rw" if settings.privileged else "ro"
    cgroups = "rw" if settings.writable_cgroups else rights
    default = [
        Mount("/proc", "proc", "proc", ("nosuid", "noexec", "nodev")),
        Mount("/dev", "tmpfs", "tmpfs", ("nosuid", "strictatime", "mode=755", "size=65536k")),
        Mount(
            "/dev/pts", "devpts", "devpts", ("nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5")
        ),
        _sysfs_mount(settings, rights),
        Mount("/sys/fs/cgroup", "cgroup", "cgroup", (cgroups, "nosuid", "noexec", "nodev")),
        *_closed_cgroups(settings, host),
        *_mqueue_mounts(settings),
        *_shm_mounts(settings),
        *(Mount(node.path, node.source, "bind", ("nosuid",)) for node in settings.devices if _is_bound(node, host)),
    ]
    wanted = {mount.target for mount in settings.mounts}
    if "/sys" in wanted:  # it would hide the cgroups, unless a link in the image has put them elsewhere
        default = [mount for mount in default if not mount.target.startswith("/sys/")]
    # Sorted by depth, so a mount never hides a mount below.
    mounts = [mount for mount in default if mount.target not in wanted]
    mounts += sorted(settings.mounts, key=lambda mount: mount.target.rstrip("/").count("/"))
    return [_to_oci_mount(mount) for mount in mounts]


def _is_bound(node: DeviceNode, host: Host) -> bool:
    """In a user namespace the runtime can't make device nodes. It binds the host's node of the same path, so a device
    with another path needs a mount of ours."""
    return not host.all_ids and node.source not in ("", node.path)


def _closed_cgroups(settings: ContainerSettings, host: Host) -> list[Mount]:
    """With cgroups of version 1 the directory above the controllers is a file system of its own, left writable by the
    runtime: after the mounting of the controllers, it is closed."""
    if host.cgroup_version != 1 or settings.privileged:
        return []
    return [Mount("/sys/fs/cgroup", "none", "tmpfs", ("remount", "ro", "nosuid", "noexec", "nodev"))]


def _sysfs_mount(settings: ContainerSettings, rights: str) -> Mount:
    if settings.netns is None and not settings.new_netns and settings.userns is not None:
        # Only the user namespace that owns a network namespace may mount its sysfs. Elsewhere a bind would needlessly
        # expose the host's mounts below /sys, such as bpffs and debugfs.
        return Mount("/sys", "/sys", "bind", (rights, "nosuid", "noexec", "nodev"))
    return Mount("/sys", "sysfs", "sysfs", (rights, "nosuid", "noexec", "nodev"))


def _mqueue_mounts(settings: ContainerSettings) -> list[Mount]:
    if settings.ipc_ns == "host" and settings.userns is not None:
        return []  # the root user of another user namespace may use the host's queues, but not mount them
    return [Mount("/dev/mqueue", "mqueue", "mqueue", ("nosuid", "noexec", "nodev"))]


def _shm_mounts(settings: ContainerSettings) -> list[Mount]:
    if settings.ipc_ns == "host":
        return [Mount("/dev/shm", "/dev/shm", "bind", ("nosuid", "nodev"))]  # as hosts have it
    rights = ("nosuid", "noexec", "nodev")
    size = settings.shm_bytes
    return [Mount("/dev/shm", "shm", "tmpfs", (*rights, "mode=1777", f"size={size}"))] if size else []


def _to_oci_mount(mount: Mount) -> dict[str, Any]:
    options = list(mount.options)
    if mount.type == "bind" and not {"bind", "rbind"} & set(options):
        options.insert(0, "rbind")
    return {
        "destination": mount.target,
        "type": mount.type,
        "source": mount.source or mount.type,
        "options": options,
    }


def _root_propagation(mounts: Sequence[Mount]) -> str:
    options = {option for mount in mounts for option in mount.options}
    if options & {"shared", "rshared"}:
        return "shared"
    return "rslave" if options & {"slave", "rslave"} else ""


def _device_rules(settings: ContainerSettings) -> list[dict[str, Any]]:
    if settings.privileged:
        return [{"allow": True, "access": "rwm"}]
    rules = [{"allow": False, "access": "rwm"}]
    # mknod of any device, use of the harmless devices: null, zero, full, random, urandom, tty, ptmx, pts. Programs for
    # VPNs make /dev/net/tun themselves, and rely on dockerd's leave to use it.
    for kind in "cb":
        rules.append({"allow": True, "type": kind, "access": "m"})
    for major, minor in ((1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 2), (136, None), (10, 200)):
        rule = {"allow": True, "type": "c", "major": major, "minor": minor, "access": "rwm"}
        rules.append(_omit_unset(rule))
    rules += map(rule_of, settings.devices)
    rules += [parse_device_rule(rule) for rule in settings.device_rules]
    return rules


def parse_device_rule(text: str) -> dict[str, Any]:
    """`c 42:* rwm` as an OCI rule. Raises InvalidArgument."""
    parts = text.split()
    if len(parts) != 3 or parts[0] not in "abc" or ":" not in parts[1] or not parts[2] or set(parts[2]) - set("rwm"):
        raise InvalidArgument(f"invalid device cgroup rule format: '{text}'")
    numbers = {}
    for name, number in zip(("major", "minor"), parts[1].split(":", 1), strict=True):
        if number != "*":
            parsed = parse_whole_number(number)
            if parsed is None or parsed >= 2**32:
                raise InvalidArgument(f"invalid device cgroup rule format: '{text}'")
            numbers[name] = parsed
    return {"allow": True, "type": parts[0], "access": parts[2], **numbers}


def rule_of(node: DeviceNode) -> dict[str, Any]:
    """The rule that lets a container use a device."""
    return {"allow": True, "type": node.type, "major": node.major, "minor": node.minor, "access": node.access}


def device_of(node: DeviceNode) -> dict[str, Any]:
    return {
        "path": node.path,
        "type": node.type,
        "major": node.major,
        "minor": node.minor,
        "fileMode": node.mode,
        "uid": node.uid,
        "gid": node.gid,
    }


def _build_rlimit(limit: Rlimit, host: Host) -> dict[str, Any]:
    if limit.name not in RLIMITS:
        raise InvalidArgument(f"invalid ulimit type: {limit.name}")
    if limit.hard != -1 and (limit.soft > limit.hard or limit.soft == -1):
        raise InvalidArgument(
            f"ulimit soft limit must be less than or equal to hard limit: {limit.soft} > {limit.hard}"
        )
    ceiling = host.hard_limits.get(limit.name, -1)
    if "CAP_SYS_RESOURCE" in host.capabilities and host.all_ids:
        ceiling = -1
    return {
        "type": f"RLIMIT_{limit.name.upper()}",
        "soft": _clamp(limit.soft, ceiling),
        "hard": _clamp(limit.hard, ceiling),
    }


def _clamp(value: int, ceiling: int) -> int:
    unlimited = 2**64 - 1
    if ceiling == -1:
        return unlimited if value == -1 else value
    return ceiling if value == -1 else min(value, ceiling)


def _resolve_seccomp(settings: ContainerSettings, host: Host) -> dict[str, Any] | None:
    requested = settings.seccomp_profile
    if not isinstance(requested, str):
        return dict(requested)
    if requested == "default":
        guarded = settings.process.apparmor == apparmor.DEFAULT  # refuses AF_ALG in every way
        if settings.privileged:
            return None
        return seccomp.build_profile(settings.process.capabilities, socketcall=guarded, architecture=host.architecture)
    if requested == "unconfined":
        return None
    raise InvalidArgument(f"invalid seccomp profile: {requested!r}")
