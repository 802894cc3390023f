"""The faults of a host itself. Pure."""

from collections.abc import Iterator, Sequence

import msgspec

from base.clock import NS
from cli.host.doctor.findings import Finding, fault, ok, warning
from daemon.features.hostchecks import rules

DAY_NS = 24 * 3600 * NS
GIB = 1 << 30
CONTROLLERS = {"cpu": "CPU limits", "memory": "memory limits", "pids": "PID limits"}
UNFIT = {"overlay": "overlayfs", "aufs": "aufs", "nfs": "NFS", "nfs4": "NFS", "vfat": "FAT", "fuse.sshfs": "sshfs"}
"""File systems unfit for overlayfs's upper directories."""


class Cgroups(msgspec.Struct, frozen=True):
    version: int
    """0: no cgroups."""
    controllers: frozenset[str]
    swap_limit: bool


class Runtime(msgspec.Struct, frozen=True):
    name: str
    path: str
    """Empty: the program is missing."""
    version: str
    """Empty: the program can't be run."""


class Disk(msgspec.Struct, frozen=True):
    path: str
    filesystem: str
    total_bytes: int
    free_bytes: int
    inodes: int
    """0: limited only by the disk's size."""
    free_inodes: int


class Certificate(msgspec.Struct, frozen=True):
    """`swarm`: the node's own certificate, renewed by the node itself."""

    path: str
    begins_ns: int
    ends_ns: int
    swarm: bool


class Port(msgspec.Struct, frozen=True):
    """A port of a swarm, held by another process."""

    number: int
    protocol: str
    holder: str
    """As `nginx (process 812)`; empty: the port is free."""
    needed: bool
    """Needed now, not only once this host is in a swarm, or a manager."""


class HostFacts(msgspec.Struct, frozen=True):
    cgroups: Cgroups
    runtime: Runtime
    nftables: str
    """The reason for an unusable library; empty: usable."""
    disk: Disk
    certificates: Sequence[Certificate]
    ports: Sequence[Port]
    forwarding: bool
    connections: int
    connections_max: int
    open_files: int
    """Of the daemon."""
    open_files_max: int
    now_ns: int


def diagnose(host: HostFacts, *, running: bool) -> Iterator[Finding]:
    """`running`: the daemon is."""
    yield from _check_cgroups(host.cgroups)
    yield from _check_runtime(host.runtime, host.nftables)
    yield from _check_disk(host.disk)
    for finding in rules.check_network(
        forwarding=host.forwarding or not running, connections=host.connections, connections_max=host.connections_max
    ):
        yield fault("network", finding.what, finding.hint)
    for finding in rules.open_files(host.open_files, host.open_files_max):
        yield warning("files", finding.what, finding.hint)
    yield from _check_ports(host.ports)
    for certificate in host.certificates:
        yield _check_certificate(certificate, host.now_ns)


def _check_cgroups(cgroups: Cgroups) -> Iterator[Finding]:
    if not cgroups.version:
        yield fault("cgroups", "no cgroups are mounted at /sys/fs/cgroup", "mount them: containers need them to start")
        return
    missing = sorted(CONTROLLERS.keys() - cgroups.controllers)
    for name in missing:
        hint = "boot the kernel with cgroup_enable=memory" if name == "memory" else "use a kernel with this controller"
        yield warning("cgroups", f"there is no {name} controller: {CONTROLLERS[name]} are not enforced", hint)
    if not missing:
        yield ok("cgroups", f"version {cgroups.version}, with {', '.join(CONTROLLERS)}")
    if not cgroups.swap_limit and "memory" in cgroups.controllers:
        yield ok("cgroups", "swap limits are not enforced (boot with swapaccount=1 to enable them)")


def _check_runtime(runtime: Runtime, nftables: str) -> Iterator[Finding]:
    if not runtime.path:
        yield fault(
            "runtime",
            f"{runtime.name} is not installed, so containers cannot start",
            f"sudo apt install {runtime.name}",
        )
    elif not runtime.version:
        yield fault("runtime", f"failed to run {runtime.path}", f"see the error of {runtime.path} --version")
    else:
        yield ok("runtime", f"{runtime.name} {runtime.version}")
    if nftables:
        yield fault("runtime", f"{nftables}: container networking is unavailable", "sudo apt install libnftables1")


def _check_disk(disk: Disk) -> Iterator[Finding]:
    if disk.filesystem in UNFIT:
        yield fault(
            "disk",
            f"{disk.path} is on {UNFIT[disk.filesystem]}, which cannot hold container file systems",
            "give shoald a --data-root on a local file system, such as ext4 or xfs",
        )
    kinds = [("bytes", disk.free_bytes, disk.total_bytes, f"{disk.free_bytes / GIB:.1f} GiB")]
    if disk.inodes:
        kinds.append(("inodes", disk.free_inodes, disk.inodes, f"{disk.free_inodes} inodes"))
    tight = False
    for kind, free, total, text in kinds:
        share = free / total if total else 1.0
        few = GIB if kind == "bytes" else 10_000
        level = fault if share < 0.01 and free < few else warning if share < 0.1 and free < 5 * few else None
        if level is not None:
            tight = True
            yield level("disk", f"only {text} ({share:.0%}) free for {disk.path}", rules.PRUNE)
    if not tight and disk.filesystem not in UNFIT:
        yield ok("disk", f"{disk.free_bytes / GIB:.1f} GiB free for {disk.path}")


def _check_ports(ports: Sequence[Port]) -> Iterator[Finding]:
    for port in ports:
        if port.holder:
            name = f"{port.number}/{port.protocol}"
            hint = f"stop {port.holder.partition(' ')[0]}"
            if port.protocol == "tcp":
                hint += ", or give docker swarm init and join another port: --listen-addr 0.0.0.0:2387"
            level = fault if port.needed else warning
            yield level("ports", f"{name} is in use by {port.holder}, and a swarm needs it", hint)
    if not any(port.holder for port in ports):
        yield ok("ports", f"no other program uses {', '.join(f'{port.number}/{port.protocol}' for port in ports)}")


def _check_certificate(certificate: Certificate, now_ns: int) -> Finding:
    left_ns, life_ns = certificate.ends_ns - now_ns, certificate.ends_ns - certificate.begins_ns
    days = f"{left_ns / DAY_NS:.0f} days" if left_ns > 2 * DAY_NS else f"{left_ns / DAY_NS * 24:.1f} hours"
    whose = "this node's certificate" if certificate.swarm else f"the API's certificate {certificate.path}"
    hint = (
        "check that a manager is reachable and the clocks are correct; it then renews automatically"
        if certificate.swarm
        else "replace the certificate, and restart shoald"
    )
    if left_ns <= 0:
        return fault("certificates", f"{whose} has expired", hint)
    if certificate.begins_ns > now_ns:
        return fault("certificates", f"{whose} is not valid yet", "set this host's clock")
    # a node renews its own certificate by 0.8 of the certificate's life
    if left_ns < (0.15 * life_ns if certificate.swarm else 14 * DAY_NS):
        return warning("certificates", f"{whose} expires in {days}", hint)
    return ok("certificates", f"{whose} is valid for {days}")
