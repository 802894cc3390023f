"""What is wrong with a host."""

import pytest
from msgspec.structs import replace

from cli.host.doctor.findings import Finding, Level, as_text, has_fault
from cli.host.doctor.host import DAY_NS, GIB, Certificate, Cgroups, Disk, HostFacts, Port, Runtime, diagnose

NOW = 1000 * DAY_NS
DISK = Disk("/data", "ext4", 100 * GIB, 50 * GIB, 1_000_000, 500_000)
WELL = HostFacts(
    cgroups=Cgroups(2, frozenset({"cpu", "memory", "pids", "io"}), swap_limit=True),
    runtime=Runtime("crun", "/usr/bin/crun", "1.8.1"),
    nftables="",
    disk=DISK,
    certificates=[],
    ports=[Port(2377, "tcp", "", needed=True)],
    forwarding=True,
    connections=10,
    connections_max=65536,
    open_files=300,
    open_files_max=1024,
    now_ns=NOW,
)


def bad(host: HostFacts, *, running: bool = True) -> list[Finding]:
    return [finding for finding in diagnose(host, running=running) if finding.level is not Level.OK]


def test_a_healthy_host_has_no_findings() -> None:
    assert bad(WELL) == []
    assert not has_fault(list(diagnose(WELL, running=True)))


@pytest.mark.parametrize(
    ("host", "level", "what", "hint"),
    [
        (
            replace(WELL, cgroups=Cgroups(0, frozenset(), swap_limit=False)),
            Level.FAULT,
            "no cgroups are mounted",
            "mount",
        ),
        (
            replace(WELL, cgroups=Cgroups(2, frozenset({"cpu", "pids"}), swap_limit=True)),
            Level.WARNING,
            "no memory controller",
            "cgroup_enable=memory",
        ),
        (replace(WELL, runtime=Runtime("crun", "", "")), Level.FAULT, "not installed", "apt install crun"),
        (replace(WELL, runtime=Runtime("crun", "/x", "")), Level.FAULT, "failed to run", "/x --version"),
        (
            replace(WELL, nftables="libnftables is not installed"),
            Level.FAULT,
            "networking is unavailable",
            "libnftables1",
        ),
        (replace(WELL, disk=replace(DISK, filesystem="overlay")), Level.FAULT, "overlayfs", "--data-root"),
        (replace(WELL, disk=replace(DISK, free_bytes=4 * GIB)), Level.WARNING, "4.0 GiB (4%)", "prune"),
        (replace(WELL, disk=replace(DISK, free_bytes=GIB // 2)), Level.FAULT, "0.5 GiB", "prune"),
        (replace(WELL, disk=replace(DISK, free_inodes=12)), Level.FAULT, "12 inodes", "prune"),
        (replace(WELL, forwarding=False), Level.FAULT, "IP forwarding is off", "ip_forward=1"),
        (replace(WELL, open_files=900), Level.WARNING, "900 open files, of at most 1024", "LimitNOFILE"),
        (replace(WELL, connections=65000), Level.FAULT, "nearly full (65000 of", "nf_conntrack_max=262144"),
        (
            replace(WELL, ports=[Port(2377, "tcp", "nginx (process 8)", needed=True)]),
            Level.FAULT,
            "2377/tcp is in use by nginx (process 8)",
            "stop nginx, or",
        ),
        (replace(WELL, ports=[Port(4789, "udp", "x (process 8)", needed=False)]), Level.WARNING, "4789/udp", "stop x"),
    ],
)
def test_each_fault_is_reported_with_its_hint(host: HostFacts, level: Level, what: str, hint: str) -> None:
    (only,) = bad(host)
    assert only.level == level, only
    assert what in only.what, only
    assert hint in only.hint, only


def test_a_large_disk_may_be_nearly_full() -> None:
    assert bad(replace(WELL, disk=replace(DISK, total_bytes=10_000 * GIB, free_bytes=400 * GIB))) == []


def test_a_file_system_without_an_inode_count_is_no_fault() -> None:
    assert bad(replace(WELL, disk=replace(DISK, inodes=0, free_inodes=0))) == []


def test_only_a_running_daemon_needs_forwarding() -> None:
    assert bad(replace(WELL, forwarding=False), running=False) == []


@pytest.mark.parametrize(
    ("begins", "ends", "swarm", "level"),
    [
        (-10, 80, True, Level.OK),
        (-85, 5, True, Level.WARNING),
        (-90, -1, True, Level.FAULT),
        (1, 90, True, Level.FAULT),
        (-360, 5, False, Level.WARNING),
        (-360, 30, False, Level.OK),
        (-0.01, 0.03, True, Level.OK),  # an hour is its whole life
    ],
)
def test_expiring_certificates_are_reported(begins: float, ends: float, swarm: bool, level: Level) -> None:
    certificate = Certificate("/c", int(NOW + begins * DAY_NS), int(NOW + ends * DAY_NS), swarm)
    told = list(diagnose(replace(WELL, certificates=[certificate]), running=True))
    assert told[-1].level is level


def test_a_finding_is_one_line() -> None:
    found = bad(replace(WELL, runtime=Runtime("crun", "", "")))
    expected = "fault    runtime: crun is not installed, so containers cannot start. Hint: sudo apt install crun"
    assert as_text(found) == expected
