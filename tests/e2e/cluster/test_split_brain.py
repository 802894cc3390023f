"""A second swarm or node with the same identity, or a node's earlier self: the swarm and its containers go on."""

import json
import subprocess
from collections.abc import Iterator

import pytest

from lab import swarm
from lab.hosts import host_lib
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from tests.e2e.conftest import RUN
from tests.e2e.managers import cli, label, leader, until_settled
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")
SHOAL = str(VENV_BIN / "shoal")
DATA_ROOT = "/var/lib/shoal"


@pytest.fixture
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-split", managers=3, workers=2) as found:
        swarm.form(found, members=["m1", "m2", "m3", "w1"])  # w2 is a spare host
        until_settled(found, 4)
        yield found


def containers(lab: Lab, *hosts: str) -> dict[str, list[str]]:
    return {host: cli(lab, host).ok("ps", "-q", "--no-trunc").split() for host in hosts}


def run_everywhere(lab: Lab, *hosts: str) -> dict[str, list[str]]:
    cli(lab).ok("service", "create", "--name", "during", "--mode", "global", "busybox", "sleep", "1d")
    until(lambda: all(containers(lab, *hosts).values()), what="a task on each host")
    return containers(lab, *hosts)


def doctor(lab: Lab, host: str) -> str:
    return "\n".join(finding["What"] for finding in json.loads(lab.run(host, SHOAL, "doctor", "--json").stdout))


def assert_majority_survives(lab: Lab, before: dict[str, list[str]]) -> None:
    """Also through restarts, in which agents look for a dispatcher and the managers have no quorum."""
    until(lambda: "old swarm was still running" in doctor(lab, "m3"), what="m3 to report the split")
    for host in ("m1", "m2", "w1"):
        lab.kill(host)
        lab.start(host)
        until(lambda: leader(lab, "m1") in ("m1", "m2"), what="a leader of the majority")
    assert label(cli(lab, "m2"), "after")
    cli(lab).ok("service", "create", "--name", "later", "--mode", "global", "busybox", "sleep", "1d")
    until(lambda: all(len(ids) == 2 for ids in containers(lab, *before).values()), what="new tasks")
    assert all(set(before[host]) < set(ids) for host, ids in containers(lab, *before).items())


def test_a_cluster_forced_during_a_partition_leaves_the_majority_alone(lab: Lab) -> None:
    force = ("swarm", "init", "--force-new-cluster", "--advertise-addr", lab.host("m3").address)
    assert "still has a leader" in cli(lab, "m3").run(*force).err
    lab.partition(["m3"], ["m1", "m2", "w1"])
    until(lambda: leader(lab, "m1") in ("m1", "m2"), what="a leader of the majority")
    before = run_everywhere(lab, "m1", "m2", "w1")
    cli(lab, "m3").ok(*force)
    lab.heal()
    assert_majority_survives(lab, before)


def test_a_backup_restored_beside_the_majority_leaves_it_alone(lab: Lab) -> None:
    files = ("--key-file", "/var/lib/pass", "/var/lib/swarm.backup")
    lab.run("m3", "sh", "-c", "echo a long enough passphrase > /var/lib/pass")
    assert lab.run("m3", SHOAL, "backup", *files).returncode == 0
    lab.stop("m3")
    lab.run("m3", "rm", "-r", f"{DATA_ROOT}/swarm")
    until(lambda: leader(lab, "m1") in ("m1", "m2"), what="a leader of the majority")
    before = run_everywhere(lab, "m1", "m2", "w1")
    refused = lab.run("m3", SHOAL, "restore", *files)
    assert refused.returncode == 1, refused.stderr
    assert "still has a leader" in refused.stderr, refused.stderr
    assert lab.run("m3", SHOAL, "restore", "--force", *files).returncode == 0
    lab.start("m3")
    assert_majority_survives(lab, before)


def copy_swarm_directory(lab: Lab, source: str, target: str, name: str = "shoal/swarm") -> None:
    lab.stop(source)
    paths = (host_lib(lab.name, source) / "shoal/swarm", host_lib(lab.name, target) / name)
    subprocess.run(["cp", "-a", *paths], check=True)
    lab.start(source)
    until_settled(lab, 4)


def test_a_manager_restored_from_a_disk_snapshot_counts_for_the_quorum_again(lab: Lab) -> None:
    assert leader(lab, "m1") == "m1"
    copy_swarm_directory(lab, "m3", "m3", "snapshot")
    for number in range(10):
        assert label(cli(lab, "m3"), str(number))
    lab.power_off("m3")
    lib = host_lib(lab.name, "m3")
    (lib / "shoal/swarm").rename(lib / "newer")
    (lib / "snapshot").rename(lib / "shoal/swarm")
    lab.start("m3")
    until(lambda: "was rolled back" in doctor(lab, "m1"), what="the leader to report the rollback")
    until(lambda: label(cli(lab, "m3"), "back"), what="m3 to follow")
    assert "was set aside" in doctor(lab, "m3")
    lab.stop("m2")
    assert label(cli(lab, "m3"), "two of three")


@pytest.mark.parametrize("original", ["w1", "m1", "m3"])
def test_a_clone_is_reported_and_takes_nothing_from_the_original(lab: Lab, original: str) -> None:
    before = run_everywhere(lab, "m1", "m2", "m3", "w1")
    lab.stop("w2")
    copy_swarm_directory(lab, original, "w2")
    assert label(cli(lab), "after the copy")
    until(lambda: "clocks" in lab.run(original, SHOAL, "doctor").stdout, what="the original's session")
    lab.start("w2")
    hosts = f"the hosts at {lab.host(original).address} and {lab.host('w2').address}"
    until(lambda: hosts in doctor(lab, "m2"), what="the clone to be reported")
    assert "runs as this node" in doctor(lab, "w2")
    first = leader(lab, "m2")
    assert first is not None
    lab.stop(first)
    lab.start(first)
    until_settled(lab, 4)
    assert hosts in doctor(lab, "m2")
    assert containers(lab, "w2") == {"w2": []}
    cli(lab, "w2").ok("swarm", "leave", "--force")
    until_settled(lab, 4)
    assert containers(lab, *before) == before
    assert not any("manager moved" in lab.log(host).read_text() for host in before)
