"""From a container's record to the OCI settings. Pure: the caller looks up users, devices, namespaces of other
containers and paths of volumes."""

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from api.errors import Internal, InvalidArgument
from api.types.container import HostConfig
from api.types.container import Resources as Limits
from worker.engine.containers.config.config import as_list, command_line, merge_env
from worker.engine.containers.config.seccompprofile import oci_seccomp
from worker.engine.containers.config.security import apparmor_profile, check_security
from worker.engine.containers.deps import Layout
from worker.engine.containers.model import ContainerRecord, MountRecord
from worker.engine.interfaces import ProcessIO, Sandbox
from worker.engine.logs.drivers.options import log_file_limits
from worker.engine.remap import NOT_REMAPPED, Remap
from worker.engine.runtime import capabilities
from worker.engine.runtime.cdiedits import Edits
from worker.engine.runtime.host import DeviceNode, Host
from worker.engine.runtime.spec import (
    ContainerSettings,
    Mount,
    ProcessSettings,
    Resources,
    Rlimit,
    Throttle,
    build_environment,
)
from worker.engine.runtime.users import Identity

INIT_TARGET = "/sbin/docker-init"
CPU_PERIOD_US = 100_000
"""The period for `NanoCpus`."""
_TMPFS_DEFAULTS = ("noexec", "nosuid", "nodev")
_TMPFS_FLAGS_TEXT = (
    "defaults exec noexec suid nosuid dev nodev rw ro sync async dirsync atime noatime diratime "
    "nodiratime relatime norelatime strictatime nostrictatime mand nomand remount private rprivate slave "
    "rslave shared rshared"
)
_TMPFS_FLAGS = frozenset(_TMPFS_FLAGS_TEXT.split())
_TMPFS_VALUES = frozenset({"mode", "uid", "gid", "nr_inodes", "nr_blocks", "size", "mpol"})


class StartInputs(msgspec.Struct, frozen=True):
    """The caller's findings for this run."""

    identity: Identity
    sandbox: Sandbox
    sources: Mapping[str, Path] = msgspec.field(default_factory=dict)
    """Destination -> host path of each mount in the record."""
    flat: Collection[str] = ()
    """Destinations of binds of files, which have no mounts below."""
    limits: Mapping[str, Sequence[str]] = msgspec.field(default_factory=dict)
    """Destination -> what the source's own mount forbids: `ro`, `noexec`, ... For a tmpfs: the mode of the directory
    below it."""
    devices: Sequence[DeviceNode] = ()
    edits: Sequence[Edits] = ()
    """What drivers of devices change."""
    pid_ns: str = ""
    ipc_ns: str = ""
    ipc_owner: int = 0
    """The process whose ipc namespace the container joins; 0: none."""
    throttles: Mapping[str, Sequence[Throttle]] = msgspec.field(default_factory=dict)
    link_env: Sequence[str] = ()
    """Variables of links on the default bridge."""
    private_env: Sequence[str] = ()
    """Variables of this run alone. They win over the record's variables."""
    cgroup_parent: str = ""
    """The default parent of cgroups."""
    secret_paths: Sequence[Mount] = ()
    """Secrets, configs and the init (containers/rootfs/secrets.py)."""
    remap: Remap = NOT_REMAPPED


def build_settings(record: ContainerRecord, layout: Layout, around: StartInputs, host: Host) -> ContainerSettings:
    """The runtime's settings for a run."""
    config, host_config = record.config, record.host_config
    security = check_security(host_config.security_opt or [])
    chosen = chosen_capabilities(host_config, host)
    env = merge_env(around.private_env, merge_env(config.env or [], around.link_env))
    return ContainerSettings(
        id=record.id,
        process=ProcessSettings(
            args=[*_init_arguments(record, host), *command_line(config)],
            env=process_env(record, around.identity, env, tty=config.tty),
            cwd=config.working_dir or "/",
            user=around.identity.user,
            tty=config.tty,
            console_size=host_config.console_size,
            capabilities=chosen,
            no_new_privileges=security.no_new_privileges,
            apparmor=apparmor_profile(host_config, host),
            rlimits=[Rlimit(limit.name, limit.soft, limit.hard) for limit in host_config.ulimits or []],
            oom_score_adj=host_config.oom_score_adj,
        ),
        rootfs=layout.merged_root(record.id).host_path(),
        readonly_rootfs=host_config.readonly_rootfs,
        privileged=host_config.privileged,
        hostname=config.hostname,
        domainname=config.domainname,
        mounts=[*build_mounts(record, around, host), *around.secret_paths],
        netns=around.sandbox.netns,
        pid_ns=around.pid_ns,
        ipc_ns=around.ipc_ns,
        uts_ns="host" if host_config.uts_mode == "host" else "",
        shm_bytes=0 if host_config.ipc_mode == "none" else host_config.shm_size,
        resources=replace(build_resources(host_config), throttles=around.throttles),
        devices=around.devices,
        device_rules=host_config.device_cgroup_rules or (),
        masked_paths=host_config.masked_paths,
        readonly_paths=host_config.readonly_paths,
        writable_cgroups=security.writable_cgroups,
        own_cgroups=host_config.cgroupns_mode == "private" if host_config.cgroupns_mode else None,
        annotations=host_config.annotations or {},
        sysctls=_build_sysctls(host_config, all_groups=host.all_ids and around.remap.namespace is None),
        seccomp_profile=oci_seccomp(security.seccomp, chosen, host),
        cgroup_parent=host_config.cgroup_parent or around.cgroup_parent,
        userns=around.remap.namespace,
        ids=around.remap.ids,
    )


def _build_sysctls(host_config: HostConfig, *, all_groups: bool) -> dict[str, str]:
    """The user's, and dockerd's defaults for a network namespace that belongs to the container: all users in the
    container may listen on ports below 1024, and ping. A user namespace lacks some of the groups for the latter."""
    defaults: dict[str, str] = {}
    if host_config.network_mode != "host" and not host_config.network_mode.startswith("container:"):
        defaults["net.ipv4.ip_unprivileged_port_start"] = "0"
        if all_groups:
            defaults["net.ipv4.ping_group_range"] = "0 2147483647"
    wanted = defaults | (host_config.sysctls or {})
    # The links are there already, and those of networks without IPv6 have none: "all" would give it back to them.
    return {name: value for name, value in wanted.items() if name not in _ALL_IPV6 or value.strip() != "0"}


_ALL_IPV6 = ("net.ipv6.conf.all.disable_ipv6", "net.ipv6.conf.default.disable_ipv6")


def _init_arguments(record: ContainerRecord, host: Host) -> list[str]:
    """The words of the init before the command. Empty where the container's first process would not be pid 1. Raises
    Internal."""
    if not record.host_config.init or record.host_config.pid_mode:
        return []
    if not host.init:
        raise Internal('exec: "docker-init": executable file not found in $PATH')
    return [INIT_TARGET, "--"]


def host_programs(record: ContainerRecord, host: Host) -> dict[str, Path]:
    """Those that the container needs, by their paths in it. Raises Internal."""
    return {INIT_TARGET: Path(host.init)} if _init_arguments(record, host) else {}


def chosen_capabilities(host_config: HostConfig, host: Host) -> tuple[str, ...]:
    """Capabilities of the container's main process."""
    return capabilities.choose(
        privileged=host_config.privileged,
        add=as_list(host_config.cap_add) or [],
        drop=as_list(host_config.cap_drop) or [],
        bounding=host.capabilities,
    )


def process_env(record: ContainerRecord, identity: Identity, env: Sequence[str], *, tty: bool) -> list[str]:
    """Docker's defaults, then `env`. HOME comes from the user unless `env` has a value for it, and then stands last."""
    variables = [
        entry for entry in build_environment(env, hostname=record.config.hostname, tty=tty) if entry != "HOME="
    ]
    if not any(entry.startswith("HOME=") for entry in variables):
        variables.append(f"HOME={identity.home}")
    return variables


def build_resources(limits: Limits) -> Resources:
    """Limits in the runtime's form: 0 and "" mean none."""
    quota, period = limits.cpu_quota, limits.cpu_period
    if limits.nano_cpus:
        quota, period = limits.nano_cpus * CPU_PERIOD_US // 1_000_000_000, CPU_PERIOD_US
    return Resources(
        memory=limits.memory or None,
        memory_swap=limits.memory_swap or None,
        memory_reservation=limits.memory_reservation or None,
        memory_swappiness=limits.memory_swappiness,
        oom_kill_disable=bool(limits.oom_kill_disable),
        cpu_shares=limits.cpu_shares or None,
        cpu_quota=quota if quota > 0 else None,  # below 0 there is no limit, as in a new cgroup
        cpu_period=period or None,
        cpuset_cpus=limits.cpuset_cpus,
        cpuset_mems=limits.cpuset_mems,
        cpu_realtime_period=limits.cpu_realtime_period or None,
        cpu_realtime_runtime=limits.cpu_realtime_runtime or None,
        kernel_memory_tcp=limits.kernel_memory_tcp or None,
        pids_limit=limits.pids_limit or None,
        blkio_weight=limits.blkio_weight or None,
    )


def build_mounts(record: ContainerRecord, around: StartInputs, host: Host) -> list[Mount]:
    """Network files, volumes and binds, tmpfs; a user's own mount at a path takes the place of ours."""
    by_target: dict[str, Mount] = {}
    access = "ro" if record.host_config.readonly_rootfs else "rw"
    for target, path in (
        ("/etc/resolv.conf", around.sandbox.resolv_conf),
        ("/etc/hostname", around.sandbox.hostname),
        ("/etc/hosts", around.sandbox.hosts),
    ):
        by_target[target] = Mount(target, str(around.remap.remapped_path(path)), "bind", ("rbind", access, "rprivate"))
    for mount in record.mounts:
        if mount.type == "tmpfs":
            by_target[mount.destination] = Mount(
                mount.destination, "tmpfs", "tmpfs", _tmpfs_options(mount.tmpfs, mount.destination, around)
            )
        else:
            whole = _is_recursively_readonly(mount, host) and mount.destination not in around.flat
            limits = around.limits.get(mount.destination, ())
            by_target[mount.destination] = _to_bind_mount(
                mount, around.sources[mount.destination], readonly_below=whole, limits=limits
            )
    for target, options in (record.host_config.tmpfs or {}).items():
        by_target[target] = Mount(target, "tmpfs", "tmpfs", _tmpfs_options(options, target, around))
    # mounts closer to the root come first, so none hides another
    return sorted(by_target.values(), key=lambda mount: mount.target.rstrip("/").count("/"))


def _is_recursively_readonly(mount: MountRecord, host: Host) -> bool:
    """Whether the mounts below a read-only bind become read-only, too. Raises InvalidArgument if the user needs this
    and the kernel lacks it."""
    if mount.readonly_below == "needed" and not host.readonly_below:
        raise InvalidArgument(f"{mount.destination}: ReadOnlyForceRecursive needs a kernel of 5.12 or later")
    return bool(mount.readonly_below) and host.readonly_below


def _to_bind_mount(mount: MountRecord, source: Path, *, readonly_below: bool, limits: Sequence[str]) -> Mount:
    """`limits` are named again because a runtime that mounts a bind itself lifts those that are not named."""
    writable = mount.rw and "ro" not in limits
    access = "rw" if writable else ("rro" if readonly_below else "ro")
    flags = [option for option in limits if option != "ro"]
    options = ("rbind", access, mount.propagation or "rprivate", *flags)
    if mount.alone:  # crun takes any recursive option as a request for the mounts below
        options = ("bind", access, options[2].removeprefix("r"), *flags)
    return Mount(mount.destination, str(source), "bind", options)


def _tmpfs_options(text: str, target: str, around: StartInputs) -> tuple[str, ...]:
    """The user's options, and the mode of the directory below unless they name one."""
    wanted = tmpfs_options(text)
    named = any(option.startswith("mode=") for option in wanted)
    return wanted if named else (*wanted, *around.limits.get(target, ()))


def tmpfs_options(text: str) -> tuple[str, ...]:
    """Docker's defaults; an option of the user replaces its opposite. Raises InvalidArgument."""
    wanted = [option for option in text.split(",") if option]
    for option in wanted:
        name, equals, _ = option.partition("=")
        if name not in (_TMPFS_VALUES if equals else _TMPFS_FLAGS):
            raise InvalidArgument(f'Invalid tmpfs option "{option}"')
    defaults = [option for option in _TMPFS_DEFAULTS if option.removeprefix("no") not in wanted]
    return tuple(dict.fromkeys([*defaults, *(option for option in wanted if option != "defaults")]))


def process_io(record: ContainerRecord, layout: Layout) -> ProcessIO:
    """How the main process is wired."""
    log = record.host_config.log_config
    to_file = log.type != "none"
    largest, files = log_file_limits(log) if to_file else (0, 1)
    return ProcessIO(
        tty=record.config.tty,
        stdin=record.config.open_stdin,
        stdin_once=record.config.stdin_once,
        log_path=layout.log(record.id) if to_file else None,
        log_max_bytes=largest,
        log_max_files=files,
    )
