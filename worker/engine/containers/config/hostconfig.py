"""The host configuration: checked field by field, with Docker's defaults filled in. Pure (v1.24 HostConfig).

Fields beyond this engine are refused by name. Limits beyond the machine cause a warning.
"""

import re
from collections.abc import Collection

import msgspec

from api.errors import InvalidArgument
from api.types.container import DEFAULT_SHM_BYTES, HostConfig, Resources
from api.types.endpoint import PortBinding
from base.ranges import union
from base.text import parse_byte_size, parse_whole_number
from worker.engine.containers.config.binds import check_destination, check_path
from worker.engine.containers.config.config import as_list, check_console_size, parse_port
from worker.engine.containers.config.defaults import Defaults
from worker.engine.containers.config.restartpolicy import check_policy
from worker.engine.containers.config.security import check_security
from worker.engine.runtime import capabilities
from worker.engine.runtime.host import RLIMITS
from worker.engine.runtime.spec import parse_device_rule

NO_KERNEL_MEMORY = "Your kernel does not support kernel memory limit capabilities. Limitation discarded."
MEMORY_BYTES_MIN = 6 * 1024 * 1024
"""Less does not start a process reliably; dockerd's floor."""
STORAGE_BYTES_MIN = 1024 * 1024
"""The overlay needs some blocks for itself."""
CPU_PERIOD_US = (1000, 1_000_000)
INT64_MAX = (1 << 63) - 1
"""Clients can't read a larger number."""
NANO = 1_000_000_000
CPU_QUOTA_US_MIN = 1000
PORT_BINDINGS_MAX = 65535 * 3 * 2
"""Every port of every protocol, for IPv4 and IPv6. A range multiplies the bindings of its key."""
_PORT_RANGE = re.compile(r"(?:\d{1,5}(?:-\d{1,5})?)?")
_NET_SYSCTLS = ("net.",)
_IPC_SYSCTLS = (
    "fs.mqueue.",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
)


def normalise(
    host: HostConfig,
    online_cpus: Collection[int],
    memory_nodes: Collection[int] = (0,),
    defaults: Defaults | None = None,
) -> tuple[HostConfig, list[str]]:
    """The host configuration as kept, and warnings. Raises InvalidArgument naming the field.

    The log driver is left as asked for. `defaults`: the daemon's settings for open fields.
    """
    warnings: list[str] = []
    defaults = defaults or Defaults()
    bound = port_bindings(host.port_bindings or {})
    check_policy(host.restart_policy)
    added, dropped = as_list(host.cap_add), as_list(host.cap_drop)
    capabilities.choose(add=added or [], drop=dropped or [])
    if "" in (host.annotations or {}):
        raise InvalidArgument("invalid Annotations: the empty string is not permitted as an annotation key")
    resources_ok(host, online_cpus, warnings, memory_nodes)
    _check_modes(host)
    runtime = defaults.runtime_of(host.runtime)
    for destination in host.tmpfs or {}:
        check_destination(destination)
    if host.cgroupns_mode not in ("", "host", "private"):
        raise InvalidArgument(f"invalid cgroup namespace mode: {host.cgroupns_mode}")
    if host.cgroup:
        warnings.append("HostConfig.Cgroup has no effect. Use CgroupParent.")
    host = defaults.fill_in(host)
    changed = msgspec.structs.replace(
        host,
        network_mode=host.network_mode or "default",
        shm_size=host.shm_size or DEFAULT_SHM_BYTES,
        port_bindings=bound,
        devices=host.devices or [],
        cap_add=added,
        cap_drop=dropped,
        memory_swap=min(host.memory * 2, INT64_MAX) if host.memory > 0 and host.memory_swap == 0 else host.memory_swap,
        memory_swappiness=None if host.memory_swappiness == -1 else host.memory_swappiness,
        kernel_memory=0,
        mounts=host.mounts or msgspec.UNSET,  # null from clients of today: nothing was said
        annotations=host.annotations or msgspec.UNSET,
        runtime=runtime,
    )
    return changed, warnings


def check_options(host: HostConfig, *, quotas: bool = False) -> None:
    """Options of security and storage. `quotas`: the data root has project quotas. Raises InvalidArgument."""
    check_security(host.security_opt or [])
    for name in host.storage_opt or {}:
        if name.lower() != "size":
            raise InvalidArgument(f"Unknown option {name}")
        if not quotas:
            raise InvalidArgument("--storage-opt is supported only for overlay over xfs with 'pquota' mount option")
    storage_size(host)


def storage_size(host: HostConfig) -> int:
    """The limit of the writable layer in bytes; 0 for none. Raises InvalidArgument."""
    text = next((value for name, value in (host.storage_opt or {}).items() if name.lower() == "size"), "0")
    size = parse_byte_size(text)
    if size is None:
        raise InvalidArgument(f"invalid size: {text!r:.60}")
    if 0 < size < STORAGE_BYTES_MIN:
        raise InvalidArgument(f"--storage-opt size must be at least 1MiB, or 0 for no limit: {text}")
    return size


def check_isolation(host: HostConfig) -> None:
    """Raises InvalidArgument for isolations of Windows."""
    if host.isolation not in ("", "default"):
        raise InvalidArgument(
            f"invalid isolation ({host.isolation}): linux only supports 'default'",
            legacy_message=f"Invalid isolation: \"{host.isolation}\" - linux only supports 'default'",
        )


def precheck(host: HostConfig) -> None:
    """What dockerd takes, and the start of its container refuses. Raises InvalidArgument."""
    check_cgroup_parent(host.cgroup_parent)
    check_console_size(host.console_size)
    if host.userns_mode not in ("", "host"):
        raise InvalidArgument("invalid user namespace mode: " + host.userns_mode)
    for limit in host.ulimits or []:
        if limit.name not in RLIMITS:
            raise InvalidArgument(f"invalid ulimit type: {limit.name}")
    _check_sysctls(host)
    for device in host.devices or []:
        check_path(device.path_on_host)
        check_path(device.path_in_container)
    for path in [*(host.masked_paths or []), *(host.readonly_paths or [])]:
        check_path(path)
    for rule in host.device_cgroup_rules or []:
        parse_device_rule(rule)


def resources_ok(
    limits: Resources, online_cpus: Collection[int], warnings: list[str], memory_nodes: Collection[int] = (0,)
) -> None:
    """Raises InvalidArgument with Docker's texts for impossible limits; adds warnings."""
    _check_memory(limits, warnings)
    _nano_cpus(limits, online_cpus)
    low, high = CPU_PERIOD_US
    if limits.cpu_period != 0 and not low <= limits.cpu_period <= high:
        raise InvalidArgument("CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)")
    if 0 < limits.cpu_quota < CPU_QUOTA_US_MIN:
        raise InvalidArgument("CPU cfs quota can not be less than 1ms (i.e. 1000)")
    if limits.cpu_shares < 0:
        raise InvalidArgument(f"invalid CPU shares ({limits.cpu_shares}): value must be a positive integer")
    _check_cpuset(limits.cpuset_cpus, "cpus", online_cpus)
    _check_cpuset(limits.cpuset_mems, "mems", memory_nodes)
    if limits.blkio_weight != 0 and not 10 <= limits.blkio_weight <= 1000:
        raise InvalidArgument("Range of blkio weight is from 10 to 1000")
    for name, devices in parse_device_limits(limits).items():
        for path, rate in devices:
            if not path.startswith("/") or rate <= 0:
                raise InvalidArgument(
                    f"Blkio limit ({name}): {path!r} with {rate} is not a device with a limit above 0"
                )
    if limits.cpu_percent or limits.io_maximum_bandwidth or limits.io_maximum_iops:
        warnings.append("CpuPercent, IOMaximumBandwidth and IOMaximumIOps are for Windows daemons only. Discarded.")
    for ulimit in limits.ulimits or []:
        if ulimit.hard != -1 and (ulimit.soft > ulimit.hard or ulimit.soft == -1):
            raise InvalidArgument(
                f"ulimit soft limit must be less than or equal to hard limit: {ulimit.soft} > {ulimit.hard}"
            )


def _nano_cpus(limits: Resources, online_cpus: Collection[int]) -> None:
    if not limits.nano_cpus:
        return
    for name, value in (("CPU Period", limits.cpu_period), ("CPU Quota", limits.cpu_quota)):
        if value > 0 and limits.nano_cpus > 0:  # a quota of -1 is none
            clash = f"Conflicting options: Nano CPUs and {name} cannot both be set"
            raise InvalidArgument(clash, legacy_message=f"{clash}.")
    count = len(online_cpus)
    if not 0 < limits.nano_cpus <= count * NANO:
        raise InvalidArgument(f"Range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available")


def check_realtime(limits: Resources, *, supported: bool) -> None:
    """Raises InvalidArgument with Docker's texts."""
    period, runtime = limits.cpu_realtime_period, limits.cpu_realtime_runtime
    if (period or runtime) and not supported:
        raise InvalidArgument("Your kernel does not support CPU real-time scheduler")
    if period and runtime and runtime > period:
        raise InvalidArgument("cpu real-time runtime cannot be higher than cpu real-time period")


def parse_device_limits(limits: Resources) -> dict[str, list[tuple[str, int]]]:
    """OCI's name of each list of block device limits -> (device path, limit). Raises InvalidArgument."""
    rates = {
        "throttleReadBpsDevice": limits.blkio_device_read_bps,
        "throttleWriteBpsDevice": limits.blkio_device_write_bps,
        "throttleReadIOPSDevice": limits.blkio_device_read_iops,
        "throttleWriteIOPSDevice": limits.blkio_device_write_iops,
    }
    by_kind = {
        name: [(device.path, _parse_rate(device.rate)) for device in devices or []] for name, devices in rates.items()
    }
    by_kind["weightDevice"] = [(device.path, device.weight) for device in limits.blkio_weight_device or []]
    return {name: devices for name, devices in by_kind.items() if devices}


def _parse_rate(value: int | str) -> int:
    """A number, or its text."""
    number = parse_whole_number(value) if isinstance(value, str) else value
    if number is None:
        raise InvalidArgument(f"Rate: {value!r:.40} is not a number")
    return number


def _check_memory(limits: Resources, warnings: list[str]) -> None:
    memory, swap, reservation = limits.memory, limits.memory_swap, limits.memory_reservation
    if memory != 0 and memory < MEMORY_BYTES_MIN:
        raise InvalidArgument("Minimum memory limit allowed is 6MB")
    if memory > 0 and 0 < swap < memory:
        raise InvalidArgument("Minimum memoryswap limit should be larger than memory limit, see usage")
    if memory == 0 and swap > 0:
        raise InvalidArgument("You should always set the Memory limit when using Memoryswap limit, see usage")
    if swap < -1:
        raise InvalidArgument(f"invalid MemorySwap: {swap}: it is -1, 0 or larger than Memory")
    if limits.memory_swappiness is not None and not -1 <= limits.memory_swappiness <= 100:
        raise InvalidArgument(f"Invalid value: {limits.memory_swappiness}, valid memory swappiness range is 0-100")
    if reservation != 0 and reservation < MEMORY_BYTES_MIN:
        raise InvalidArgument("Minimum memory reservation allowed is 6MB")
    if 0 < memory < reservation:
        raise InvalidArgument("Minimum memory limit can not be less than memory reservation limit, see usage")
    if limits.kernel_memory:
        warnings.append(NO_KERNEL_MEMORY)
    if limits.oom_kill_disable and memory == 0:
        warnings.append(
            "OOM killer is disabled for the container, but no memory limit is set, this can result in the "
            "system running out of resources."
        )


def parse_cpuset(text: str, field: str) -> set[int]:
    """`0-2,5` as numbers. Raises InvalidArgument."""
    ranges: list[range] = []
    if text:
        for part in text.split(","):
            match = re.fullmatch(r"(\d{1,4})(?:-(\d{1,4}))?", part)
            if match is None or int(match[2] or match[1]) < int(match[1]):
                raise InvalidArgument(f"Invalid value {text} for cpuset {field}: invalid format: {text}")
            ranges.append(range(int(match[1]), int(match[2] or match[1]) + 1))
    return set(union(ranges))


_CPUSET_WORDS = {"cpus": "CPUs", "mems": "memory nodes"}


def _format_ranges(numbers: Collection[int]) -> str:
    """`0-3,8` for the numbers 0, 1, 2, 3 and 8."""
    ranges: list[list[int]] = []
    for number in sorted(numbers):
        if ranges and number == ranges[-1][1] + 1:
            ranges[-1][1] = number
        else:
            ranges.append([number, number])
    return ",".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges)


def _check_cpuset(text: str, field: str, available: Collection[int]) -> None:
    if not parse_cpuset(text, field) <= set(available):
        raise InvalidArgument(
            f"Requested {_CPUSET_WORDS[field]} are not available - requested {text}, available: "
            f"{_format_ranges(available)}"
        )


def check_cgroup_parent(path: str) -> str:
    """The path as given. Raises InvalidArgument if the kernel could not make a cgroup of this path."""
    if any(ord(char) < 32 or char == "\x7f" for char in path):
        raise InvalidArgument(f"CgroupParent: {path!r} has a control character")
    return check_path(path)


def _check_modes(host: HostConfig) -> None:
    for field, mode, words in (
        ("IPC", host.ipc_mode, ("", "host", "none", "private", "shareable")),
        ("PID", host.pid_mode, ("", "host")),
    ):
        if mode not in words and not re.fullmatch(r"container:.+", mode):
            raise InvalidArgument(f"invalid {field} mode: {mode}")
    if host.shm_size < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    if host.uts_mode not in ("", "host"):
        raise InvalidArgument(f"invalid UTS mode: {host.uts_mode}")
    if not -1000 <= host.oom_score_adj <= 1000:
        raise InvalidArgument(f"Invalid value {host.oom_score_adj}, range for oom score adj is [-1000, 1000]")


def _check_sysctls(host: HostConfig) -> None:
    """Refuse settings of namespaces that the host shares. The runtime refuses settings without a namespace."""
    for name in host.sysctls or {}:
        if name.startswith(_NET_SYSCTLS):
            if host.network_mode == "host":
                raise InvalidArgument(f"sysctl '{name}' is not allowed in the host's network namespace")
        elif name.startswith(_IPC_SYSCTLS):
            if host.ipc_mode == "host":
                raise InvalidArgument(f"sysctl '{name}' is not allowed in the host's ipc namespace")
        elif name == "kernel.domainname" and host.uts_mode == "host":
            raise InvalidArgument(f"sysctl '{name}' is not allowed in the host's uts namespace")


def port_bindings(wanted: dict[str, list[PortBinding] | None]) -> dict[str, list[PortBinding] | None]:
    """Keys as `port/protocol`. Raises InvalidArgument for an impossible port."""
    result: dict[str, list[PortBinding]] = {}
    count = 0
    for key, bindings in wanted.items():
        ports = parse_port(key)
        count += len(ports) * max(len(bindings or []), 1)
        if count > PORT_BINDINGS_MAX:
            raise InvalidArgument(f"the ranges of PortBindings have more than {PORT_BINDINGS_MAX} bindings")
        for binding in bindings or []:
            _host_port(binding)
        for port in ports:
            result.setdefault(port, []).extend(bindings or [])
    return {**result}


def _host_port(binding: PortBinding) -> None:
    text = binding.host_port
    numbers = [int(part) for part in text.split("-") if part.isdecimal()]
    if not _PORT_RANGE.fullmatch(text) or any(number > 65535 for number in numbers) or numbers != sorted(numbers):
        raise InvalidArgument(f'invalid port specification: "{text}"')
