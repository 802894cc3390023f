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
from tests.site.patroni import GUIDE, RECOVERY_DEADLINE_S, Cluster
from tests.site.undo import undo_mistake
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.e2e, pytest.mark.timeout(2400)]
TTL_S = yaml.safe_load((ROOT / "examples/postgres-ha/patroni.yml").read_text())["bootstrap"]["dcs"]["ttl"]
PAUSE_LIMIT_S = TTL_S + 20
REPAIR_LIMIT_S = PAUSE_LIMIT_S + 40
"""If the new primary has much WAL to replay, or no standby until one is rewound."""
VOLUMES = "/var/lib/shoal/volumes"


def deploy(owner):
    for commands in read_commands(GUIDE, "Deploy it"):
        assert "warning" not in owner.run(commands)
    cluster = Cluster(owner)
    cluster.start_writers()
    return cluster


@pytest.fixture
def owner(tmp_path):
    with prepare_example("postgres-ha", tmp_path) as owner:
        yield owner


@pytest.fixture
def cluster(owner):
    return deploy(owner)


def run_on_host(lab, host, script):
    result = lab.run(host, "sh", "-ec", script)
    assert result.returncode == 0, result.stderr


def make_disks_small(lab):
    """They are in memory, so they do not survive a power loss."""
    for host in HOSTS:
        run_on_host(lab, host, f"mount -t tmpfs -o size=1g,mode=701 volumes {VOLUMES}")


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


def cut_the_power_during_a_bulk_write(cluster, primary):
    """The primary's link is slower than its WAL, so the synchronous standby falls far behind."""
    lab = cluster.lab
    run_on_host(lab, primary, "tc qdisc add dev eth0 root tbf rate 20mbit burst 256k latency 50ms")
    bulk = "CREATE TABLE bulk AS SELECT i, repeat('x', 1900) FROM generate_series(1, 100000) i"
    lab.docker(primary, "exec", "-d", cluster.find_container(primary), "psql", "app", "-c", bulk)
    # Patroni compares with the position that the primary has published, and not with its present one.
    published = "curl -s http://127.0.0.1:8008/cluster"

    def is_far_behind():
        members = json.loads(lab.docker(primary, "exec", cluster.find_container(primary), *published.split()))
        lags = [member.get("lag") for member in members["members"] if member["role"] == "sync_standby"]
        return any(isinstance(lag, int) and lag > 100 << 20 for lag in lags)

    until(is_far_behind, what="the synchronous standby to be 100 MB behind", interval_s=1)
    cut_the_power_of_the_primary(cluster, primary)


def fill_the_disk_of_the_primary(cluster, primary):
    """PostgreSQL keeps running until it needs a new WAL file. The member of etcd has the same disk."""
    run_on_host(cluster.lab, primary, f"! cat /dev/zero >{VOLUMES}/filler")
    free_the_disk_after_the_failover(cluster, primary)


def fill_the_disk_of_the_primary_with_wal(cluster, primary):
    """Each switch needs a new file, so PostgreSQL crashes, usually before its health check finds the disk full."""
    run_on_host(cluster.lab, primary, f"! cat /dev/zero >{VOLUMES}/filler; truncate -s -40M {VOLUMES}/filler")
    switches = "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal() FROM generate_series(1, 20)"
    assert cluster.query(primary, switches) is None
    free_the_disk_after_the_failover(cluster, primary)


def free_the_disk_after_the_failover(cluster, primary):
    until(
        lambda: any(cluster.query(host, "SELECT pg_is_in_recovery()") == ["f"] for host in set(HOSTS) - {primary}),
        what="another primary",
        interval_s=1,
    )
    cluster.wait_for_writes()
    run_on_host(cluster.lab, primary, f"rm {VOLUMES}/filler")


def crash_the_primary(cluster, primary):
    """A killed server process stands for a PANIC, as when no further WAL file fits on the disk."""
    cluster.lab.docker(primary, "exec", cluster.find_container(primary), "pkill", "-KILL", "-f", "walwriter")
    cluster.wait_for_writes()
    assert cluster.wait_for_all_members() != primary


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


def apply_faults(cluster, capsys, *faults, limit_s=PAUSE_LIMIT_S):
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
    if max(longest.values()) > limit_s:
        raise LimitExceeded(f"writes must resume within {limit_s} s: {longest}")


def test_writes_resume_after_the_primary_loses_its_power_network_or_host(cluster, capsys):
    apply_faults(cluster, capsys, cut_the_power_of_the_primary, partition_the_primary, replace_the_host_of_the_primary)


def test_writes_resume_after_a_power_loss_during_a_bulk_write(cluster, capsys):
    apply_faults(cluster, capsys, cut_the_power_during_a_bulk_write, limit_s=REPAIR_LIMIT_S)


def test_a_mistake_is_undone_with_a_backup_from_before_a_full_disk_and_a_crash(owner, capsys):
    make_disks_small(owner.lab)
    cluster = deploy(owner)
    owner.run("shoal volume backup pg_db")
    faults = (fill_the_disk_of_the_primary, fill_the_disk_of_the_primary_with_wal, crash_the_primary)
    apply_faults(cluster, capsys, *faults, limit_s=REPAIR_LIMIT_S)
    delete_rows_and_undo_it(cluster)


def delete_rows_and_undo_it(cluster):
    owner = cluster.owner
    before = set(cluster.read_acknowledged())
    moment = time.time()
    cluster.wait_for_writes()
    primary = cluster.wait_for_all_members()
    # The writers' rows since that moment are in no copy, so the mistake must spare them.
    rows = ", ".join(f"'{row}'" for row in before)
    assert cluster.query(primary, f"DELETE FROM entries WHERE id IN ({rows})") == ["DELETE", str(len(before))]
    cluster.wait_for_writes()
    undo_mistake(owner, moment, service="pg_db", table="entries")
    cluster.assert_stored(cluster.read_acknowledged())

    owner.run("docker service update --detach --force pg_check-wal")
    until(lambda: "% of wal_keep_size" in owner.run("shoal logs pg_check-wal"), what="the job", interval_s=1)


def test_a_database_without_a_primary_is_an_outage(cluster, capsys):
    owner, primary = cluster.owner, cluster.wait_for_all_members()

    def find_outages():
        problems = json.loads(owner.run("shoal alerts --json || true"))["Problems"]
        return [
            problem["What"] for problem in problems if (problem["Severity"], problem.get("Level")) == ("fault", "down")
        ]

    assert find_outages() == []
    owner.run("shoal exec pg_db -- patronictl pause --wait")
    cluster.lab.docker(primary, "exec", cluster.find_container(primary), "pg_ctl", "stop", "-D", "/data/postgres")
    start = time.time()
    (outage,) = until(lambda: find_outages() or None, what="an outage", timeout_s=RECOVERY_DEADLINE_S, interval_s=5)
    assert "pg_writes" in outage
    with capsys.disabled():
        print(f"\n{outage}: after {time.time() - start:.0f} s")
    owner.run("shoal exec pg_db -- patronictl resume")
    cluster.wait_for_writes()
    until(lambda: not find_outages(), what="the end of the outage", timeout_s=RECOVERY_DEADLINE_S, interval_s=5)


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
