"""Judges the facts of a host that change while it runs. `shoal doctor` uses the same rules. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from api.types.system import StalledPath
from api.types.usage import FEW_INODES, HostFinding, is_tight
from base.hostsocket import DOCKER

CONNECTIONS: Final = 0.9
"""Part of the capacity of connection tracking. Beyond this, packets are about to be dropped."""
OPEN_FILES: Final = 0.8
"""Part of the daemon's limit of open files. Beyond this, starts are about to fail."""
CLOCK_S, CLOCK_BAD_S = 5.0, 60.0
RESTORED_S: Final = 3600.0
"""How long the repair of a kernel setting is reported."""
PRUNE: Final = f"check the usage with {DOCKER} system df -v, and remove unused images with {DOCKER} image prune -a"


class Space(NamedTuple):
    """Of a file system, without root's reserve."""

    used_bytes: int
    size: int
    inodes: int
    """0: no limit."""
    free_inodes: int


def check_network(*, forwarding: bool, connections: int, connections_max: int) -> Iterator[HostFinding]:
    if not forwarding:
        yield HostFinding(
            check="forwarding",
            what="IP forwarding is off, so containers cannot reach other hosts",
            hint="sudo sysctl -w net.ipv4.ip_forward=1, and check whether a file in /etc/sysctl.d turns it off",
        )
    if connections_max and connections > CONNECTIONS * connections_max:
        yield HostFinding(
            check="conntrack",
            what=f"the conntrack table is nearly full ({connections} of {connections_max}): new connections will fail",
            hint=f"sudo sysctl -w net.netfilter.nf_conntrack_max={4 * connections_max}",
        )


def closed_uplink(link: str) -> HostFinding:
    """Not repaired: the link is the administrator's, who may have closed it on purpose."""
    return HostFinding(
        check="forwarding",
        part=link,
        what=f"IP forwarding is off on {link}, so published ports and containers' connections fail there",
        hint=f"sudo sysctl -w net/ipv4/conf/{link}/forwarding=1, and check this link's network configuration",
    )


def restored_settings(restored_s: Mapping[str, float], now_s: float) -> Iterator[HostFinding]:
    if names := sorted(name for name, time_s in restored_s.items() if now_s - time_s < RESTORED_S):
        yield HostFinding(
            check="host",
            part="sysctl",
            what=f"another program has reset {', '.join(names)} within the last hour, and shoald has restored it",
            hint="remove the setting from /etc/sysctl.conf, /etc/sysctl.d or /etc/ufw/sysctl.conf",
        )


def open_files(count: int, limit: int) -> Iterator[HostFinding]:
    if count > OPEN_FILES * limit:
        yield HostFinding(
            check="open-files",
            what=f"shoald has {count} open files, of at most {limit}: container starts will soon fail",
            hint="raise LimitNOFILE in shoald's unit, or ulimit -Hn of the shell that starts shoald",
        )


def report_stalled_mounts(paths: Sequence[StalledPath]) -> Iterator[HostFinding]:
    for stall in paths:
        yield HostFinding(
            check="mount",
            part=stall.path,
            what=f"the file system at {stall.path} has not responded for {stall.seconds} s: "
            "containers that use it cannot start",
            hint="bring its server back, or unmount it with umount -f (findmnt lists the mounts)",
        )


def check_inodes(path: str, space: Space) -> Iterator[HostFinding]:
    """Of the data root, whose bytes are in every heartbeat."""
    if _lacks_inodes(space):
        what = f"only {space.free_inodes} of {space.inodes} inodes are free for {path}"
        yield HostFinding(check="inodes", what=what, hint=f"{PRUNE}; du --inodes finds directories with many files")


def other_disk(mount_point: str, user: str, space: Space) -> Iterator[HostFinding]:
    """`user`: the volume or directory that containers use on it."""
    hint = f"free space on {mount_point}, or enlarge it"
    if is_tight(space.used_bytes, space.size):
        what = f"the disk of {user} is {space.used_bytes / space.size:.0%} full"
        yield HostFinding(check="volume-disk", part=mount_point, what=what, hint=hint)
    elif _lacks_inodes(space):
        what = f"the disk of {user} has only {space.free_inodes} of {space.inodes} inodes free"
        yield HostFinding(check="volume-disk", part=mount_point, what=what, hint=hint)


def _lacks_inodes(space: Space) -> bool:
    return space.free_inodes < min(space.inodes / 10, FEW_INODES)


def slow_disk(waited_s: float) -> Iterator[HostFinding]:
    if waited_s:
        yield HostFinding(
            check="slow-disk",
            what=f"a write of the Raft log has waited {waited_s:.0f} s for the disk, so changes of the swarm are slow",
            hint=f"{DOCKER} stats shows which containers write much; otherwise ask the provider about this disk",
        )


def check_clock(ahead_s: float, round_trip_s: float) -> Iterator[HostFinding]:
    if (certain_s := abs(ahead_s) - round_trip_s) > CLOCK_S:
        yield HostFinding(
            check="clock" if certain_s > CLOCK_BAD_S else "clock-drift",
            what=f"the clock is {abs(ahead_s):.0f} s {'ahead of' if ahead_s > 0 else 'behind'} the leader's",
            hint="synchronize both with the same NTP servers (chrony, systemd-timesyncd)",
        )


def log_receiver(service_id: str, driver: str, error: str) -> HostFinding:
    return HostFinding(
        check="log-receiver",
        service_id=service_id,
        what=f"the {driver} receiver of its logs is unreachable",
        why=error,
        hint="start the receiver, or correct --log-opt. Lines wait on the node, but new tasks may fail to start",
    )


def registry_login(service_id: str, login_digest: str, error: str) -> HostFinding:
    return HostFinding(
        check="registry-login",
        service_id=service_id,
        part=login_digest,
        what="the registry refuses its login, so only nodes that have the image can start it",
        why=error,
        hint="run docker login, then deploy or update it with --with-registry-auth",
    )


def writable_mounts(mountinfo: str) -> dict[str, str]:
    """Devices by mount point; "" for a read-only mount."""
    rows = (line.split() for line in mountinfo.splitlines())
    return {_unescape_path(row[4]): row[2] if row[5].startswith("rw") else "" for row in rows}


def _unescape_path(path: str) -> str:
    return path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")


def mount_point_of(path: str, mounts: Mapping[str, str]) -> str:
    return next(
        (
            str(directory)
            for directory in (PurePosixPath(path), *PurePosixPath(path).parents)
            if str(directory) in mounts
        ),
        "",
    )
