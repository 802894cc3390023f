"""A second swarm, or a second node, with the same identity: the healthy swarm and its containers go on."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.paths import VENV_BIN
from lab.wait import until
from tests.e2e.conftest import RUN
from tests.e2e.managers import cli, label, leader, until_settled

pytestmark = pytest.mark.thorough
SHOALD = str(VENV_BIN / "shoald")
DATA_ROOT = "/var/lib/shoal"


@pytest.fixture
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-split", managers=3, workers=1) as found:
        swarm.form(found)
        until_settled(found, 4)
        yield found


def containers(lab: Lab, *hosts: str) -> dict[str, list[str]]:
    return {host: cli(lab, host).ok("ps", "-q", "--no-trunc").split() for host in hosts}


def run_everywhere(lab: Lab, *hosts: str) -> dict[str, list[str]]:
    cli(lab).ok("service", "create", "--name", "during", "--mode", "global", "busybox", "sleep", "1d")
    until(lambda: all(containers(lab, *hosts).values()), timeout_s=60, what="a task on each host")
    return containers(lab, *hosts)


def doctor(lab: Lab, host: str) -> str:
    return "\n".join(each["What"] for each in json.loads(lab.run(host, SHOALD, "doctor", "--json").stdout))


def assert_majority_survives(lab: Lab, before: dict[str, list[str]]) -> None:
    """Also through restarts, in which agents look for a dispatcher and the managers have no quorum."""
    until(lambda: "old swarm was still running" in doctor(lab, "m3"), timeout_s=40, what="m3 to report the split")
    for host in ("m1", "m2", "w1"):
        lab.kill(host)
        lab.start(host)
        until(lambda: leader(lab, "m1") in ("m1", "m2"), timeout_s=40, what="a leader of the majority")
    assert label(cli(lab, "m2"), "after")
    cli(lab).ok("service", "create", "--name", "later", "--mode", "global", "busybox", "sleep", "1d")
    until(lambda: all(len(ids) == 2 for ids in containers(lab, *before).values()), timeout_s=60, what="new tasks")
    assert all(set(before[host]) < set(ids) for host, ids in containers(lab, *before).items())


def test_a_cluster_forced_during_a_partition_leaves_the_majority_alone(lab: Lab) -> None:
    force = ("swarm", "init", "--force-new-cluster", "--advertise-addr", lab.host("m3").address)
    assert "still has a leader" in cli(lab, "m3").run(*force).err
    lab.partition(["m3"], ["m1", "m2", "w1"])
    until(lambda: leader(lab, "m1") in ("m1", "m2"), timeout_s=30, what="a leader of the majority")
    before = run_everywhere(lab, "m1", "m2", "w1")
    cli(lab, "m3").ok(*force)
    lab.heal()
    assert_majority_survives(lab, before)


def test_a_backup_restored_beside_the_majority_leaves_it_alone(lab: Lab) -> None:
    files = ("--key-file", "/var/lib/pass", "/var/lib/swarm.backup")
    lab.run("m3", "sh", "-c", "echo a long enough passphrase > /var/lib/pass")
    assert lab.run("m3", SHOALD, "backup", *files).returncode == 0
    lab.stop("m3")
    lab.run("m3", "rm", "-r", f"{DATA_ROOT}/swarm")
    until(lambda: leader(lab, "m1") in ("m1", "m2"), timeout_s=30, what="a leader of the majority")
    before = run_everywhere(lab, "m1", "m2", "w1")
    refused = lab.run("m3", SHOALD, "restore", *files)
    assert (refused.returncode, "still has a leader" in refused.stderr) == (1, True), refused.stderr
    assert lab.run("m3", SHOALD, "restore", "--force", *files).returncode == 0
    lab.start("m3")
    assert_majority_survives(lab, before)
