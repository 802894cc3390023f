"""examples/postgres-ha, deployed as its guide says, loses no acknowledged row under faults."""

from __future__ import annotations

import json
import re
import time

import pytest
import yaml

from lab import swarm
from lab.paths import ROOT
from tests.failures import LimitExceeded
from tests.site.owner import HOSTS, prepare_example, read_commands
from tests.site.patroni import GUIDE, Cluster
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(2400)]
TTL_S = yaml.safe_load((ROOT / "examples/postgres-ha/patroni.yml").read_text())["bootstrap"]["dcs"]["ttl"]
PAUSE_LIMIT_S = TTL_S + 20


@pytest.fixture
def cluster(tmp_path):
    with prepare_example("postgres-ha", tmp_path) as owner:
        for commands in read_commands(GUIDE, "Deploy it"):
            assert "warning" not in owner.run(commands)
        cluster = Cluster(owner)
        cluster.start_writers()
        yield cluster


def cut_the_power_of_the_primary(cluster, primary):
    cluster.lab.power_off(primary)
    cluster.wait_for_writes()
    cluster.owner.power_on(primary)


def partition_the_primary(cluster, primary):
    """Its own writer still reaches it, and must get no acknowledgement."""
    container = cluster.find_container(primary)
    cluster.lab.partition([primary], [host for host in HOSTS if host != primary])
    cluster.wait_for_writes()
    cluster.lab.heal()
    cluster.wait_for_all_members()
    assert cluster.find_container(primary) != container, "it was rewound in a task that counted as serving"


def update_while_a_member_is_down(cluster, primary):
    owner, lab = cluster.owner, cluster.lab
    lost, remaining = (host for host in HOSTS if host != primary)
    owner.use_manager(primary)
    lab.power_off(lost)
    cluster.wait_for_writes()

    def list_containers():
        return [cluster.find_container(host, service) for host in (primary, remaining) for service in ("db", "etcd")]

    before = list_containers()
    with (owner.project / "Dockerfile").open("a") as dockerfile:
        dockerfile.write("ENV RELEASE=2\n")
    assert "fewer than 2 members would serve" in owner.run("shoal deploy pg --timeout 30", status=1)
    assert list_containers() == before

    owner.power_on(lost)
    cluster.wait_for_all_members()
    owner.run("shoal deploy pg")
    for host in HOSTS:
        for service in ("db", "etcd"):
            assert lab.docker(host, "exec", cluster.find_container(host, service), "printenv", "RELEASE") == "2\n"


def reboot_all_hosts(cluster, primary):
    def list_reserved(host):
        labels = json.loads(cluster.lab.docker(host, "node", "inspect", "--format={{json .Spec.Labels}}", host))
        return re.findall(r"\w+", labels.get("shoal.ssh.stopping", ""))

    reserved = {}
    cluster.owner.reboot_all(lambda host: reserved.update({host: list_reserved(host)}))
    for host in HOSTS:
        assert len(reserved[host]) == 2, "the members of db and etcd must be reserved before the host shuts down"
        assert list_reserved(host) == []


def replace_the_host_of_the_primary(cluster, primary):
    owner = cluster.owner
    owner.destroy(primary)
    cluster.wait_for_writes()
    until(
        lambda: "Down" in [node["Status"] for node in swarm.nodes(cluster.lab, owner.manager)],
        what="the node to be down",
    )
    (commands,) = read_commands(GUIDE, "Replace a host")
    remove, add = commands.splitlines()
    owner.run(remove.replace("m2", primary) + " --yes")
    owner.power_on(primary)
    owner.run(add.replace("m4.example.com", cluster.lab.host(primary).address) + " --yes")


def apply_faults(cluster, capsys, *faults):
    longest = {}
    for fault in faults:
        primary = cluster.wait_for_all_members()
        cluster.owner.avoid(primary)
        start = time.time()
        fault(cluster, primary)
        cluster.wait_for_all_members()
        cluster.wait_for_writes()
        pauses = cluster.measure_pauses(start)
        rows = cluster.read_acknowledged()
        cluster.assert_stored(rows)
        longest[fault.__name__] = max(pauses, default=0)
        with capsys.disabled():
            print(f"\n{fault.__name__}: seconds without writes: {pauses}; all {len(rows)} rows are stored")
    if max(longest.values()) > PAUSE_LIMIT_S:
        raise LimitExceeded(f"writes must resume within {PAUSE_LIMIT_S} s: {longest}")


def test_writes_resume_after_the_primary_loses_its_power_network_or_host(cluster, capsys):
    apply_faults(cluster, capsys, cut_the_power_of_the_primary, partition_the_primary, replace_the_host_of_the_primary)


def test_an_update_and_reboots_keep_a_majority_of_the_members(cluster, capsys):
    apply_faults(cluster, capsys, update_while_a_member_is_down, reboot_all_hosts)


def test_restores_give_all_members_the_rows_of_the_backup(cluster):
    owner = cluster.owner
    backed_up = cluster.read_acknowledged()
    cluster.assert_stored(backed_up)
    back_up, restore = read_commands(GUIDE, "Back up and restore")
    # A standby's files are the harder case, because that member has to be promoted.
    members = json.loads(owner.run("shoal exec pg_db -- patronictl list --format json 2>/dev/null"))
    (standby,) = (member["Member"] for member in members if member["Role"] == "Replica")
    owner.run(f"{back_up.strip()} --slot {standby.removeprefix('db-')}")
    cluster.wait_for_writes()
    cluster.stop_writers()

    def assert_restored():
        cluster.assert_stored(backed_up)
        first, second, third = (cluster.read_rows(host) for host in HOSTS)
        assert first == second == third

    assert cluster.query(cluster.wait_for_all_members(), "DELETE FROM entries") is not None
    # The snapshot now has outdated passwords.
    _, change_admin_password = read_commands(GUIDE, "Change settings and passwords")
    owner.run(f"openssl rand -hex 20 >app_password.txt\n{change_admin_password}")
    owner.run(restore)
    assert_restored()

    owner.run("shoal site backup")
    owner.restore_on_new_hosts()
    assert_restored()
    cluster.start_writers()
