"""examples/postgres-ha, deployed as its guide says, loses no acknowledged row under faults."""

import json
import re
import sys
import time

import pytest
import yaml

from lab import swarm
from lab.network import REGISTRY
from lab.paths import ROOT
from tests.failures import LimitExceeded
from tests.site.owner import HOSTS, prepare_example, read_commands
from tests.site.patroni import GUIDE, RECOVERY_DEADLINE_S, Cluster
from tests.site.undo import follow_section, open_past
from tests.support import alertreceiver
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
    fill_the_disk_until_the_failover(cluster, primary)


def fill_the_disk_of_the_primary_with_wal(cluster, primary):
    """Each switch needs a new file, so PostgreSQL crashes, usually before its health check finds the disk full."""
    run_on_host(cluster.lab, primary, f"! cat /dev/zero >{VOLUMES}/filler; truncate -s -40M {VOLUMES}/filler")
    switches = "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal() FROM generate_series(1, 20)"
    assert cluster.query(primary, switches) is None
    fill_the_disk_until_the_failover(cluster, primary)


def fill_the_disk_until_the_failover(cluster, primary):
    def has_failed_over():
        # Repeatedly, because etcd can crash on the full disk, and then free the space that it has preallocated.
        run_on_host(cluster.lab, primary, f"! cat /dev/zero >>{VOLUMES}/filler")
        return any(cluster.query(host, "SELECT pg_is_in_recovery()") == ["f"] for host in set(HOSTS) - {primary})

    until(has_failed_over, what="another primary", interval_s=1)
    cluster.wait_for_writes()
    run_on_host(cluster.lab, primary, f"rm {VOLUMES}/filler")


def crash_the_primary(cluster, primary):
    """A killed server process stands for a PANIC, as when no further WAL file fits on the disk."""
    cluster.lab.docker(primary, "exec", cluster.find_container(primary), "pkill", "-KILL", "-f", "walwriter")
    cluster.wait_for_writes()
    assert cluster.wait_for_all_members() != primary


def crash_the_primary_after_the_standbys_were_replaced(cluster, primary):
    """The primary must find its standbys at their new addresses, although it has contacted them at their old ones."""
    lab = cluster.lab

    def list_addresses(host):
        return lab.docker(host, "exec", cluster.find_container(host), "hostname", "-i")

    # In a switchover, the new primary asks both other members for their state.
    lab.docker(primary, "exec", cluster.find_container(primary), "patronictl", "switchover", "--force")
    until(lambda: cluster.wait_for_all_members() != primary, what="the switchover")
    primary = cluster.wait_for_all_members()
    for host in sorted(set(HOSTS) - {primary}):
        replaced, addresses = cluster.find_container(host), list_addresses(host)
        lab.docker(host, "stop", replaced)
        until(lambda host=host, old=replaced: cluster.find_container(host) not in ("", old), what="the new task")
        assert cluster.wait_for_all_members() == primary
        assert list_addresses(host) != addresses
    crash_the_primary(cluster, primary)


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

    def note_members(host):
        running[host] = [service for service in ("db", "etcd") if cluster.find_container(host, service)]
        reserved[host] = list_reserved(host)

    # The host of `writes` is drained, which stops its members first. The primary's host must reboot without a drain.
    cluster.owner.run(f"docker service update --quiet --constraint-add node.hostname!={primary} pg_writes")
    running, reserved = {}, {}
    cluster.owner.reboot_all(note_members)
    assert running[primary] == ["db", "etcd"]
    for host in HOSTS:
        assert len(reserved[host]) >= len(running[host]), "members must be reserved before their host shuts down"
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
    assert "missing files: 0" in check_wal(owner)
    owner.run("shoal volume backup pg_db")
    faults = (
        fill_the_disk_of_the_primary,
        fill_the_disk_of_the_primary_with_wal,
        crash_the_primary_after_the_standbys_were_replaced,
    )
    apply_faults(cluster, capsys, *faults, limit_s=REPAIR_LIMIT_S)
    make_mistakes_and_undo_them(cluster)
    assert "missing files: 0" in check_wal(owner), "the members have all WAL, although of several timelines"


def make_mistakes_and_undo_them(cluster):
    owner, primary = cluster.owner, cluster.wait_for_all_members()

    def run_as_app(sql):
        rows = cluster.query(primary, f"SET ROLE app; {sql}")
        assert rows is not None, sql
        return rows[1:]

    run_as_app("CREATE TABLE orders (id serial PRIMARY KEY, state text)")
    run_as_app("INSERT INTO orders (state) VALUES ('new'), ('paid'), ('new')")
    cluster.wait_for_writes()
    # The writers continue, so rows are acknowledged until the moment of the mistake.
    _, deleted = run_as_app("DELETE FROM entries")
    run_as_app("UPDATE orders SET state = 'WRONG'")
    run_as_app("UPDATE orders SET state = 'sent' WHERE id = 3; INSERT INTO orders (state) VALUES ('later')")
    cluster.wait_for_writes()

    with open_past(owner, service="pg_db", table="entries", deleted=deleted):
        follow_section(owner, "Copy the rows back", table="entries")
        follow_section(owner, "Revert a wrong UPDATE")
        assert run_as_app("SELECT state FROM orders ORDER BY id") == ["new", "paid", "sent", "later"]

        run_as_app("DROP TABLE orders")
        follow_section(owner, "Restore a dropped table")
        run_as_app("INSERT INTO orders (state) VALUES ('next')")
        assert run_as_app("SELECT state FROM orders ORDER BY id") == ["new", "paid", "new", "next"]
    cluster.assert_stored(cluster.read_acknowledged())


def check_wal(owner):
    """Runs the job now, and returns what it has found."""

    def read_results():
        return set(re.findall(r".*of wal_keep_size.*", owner.run("shoal logs --timestamps pg_check-wal")))

    earlier = read_results()
    owner.run("docker service update --detach --force pg_check-wal")
    return min(until(lambda: read_results() - earlier or None, what="the job", interval_s=2))


def add_receiver(owner):
    """Returns a function that lists the problems which the receiver has got with a status."""
    messages = owner.home / "alerts"
    messages.touch()
    # It ends with its host.
    receiver = f"{sys.executable} {alertreceiver.__file__} 8099 {messages}"
    run_on_host(owner.lab, "registry", f"setsid {receiver} >/dev/null 2>&1 &")
    until(lambda: owner.lab.run("m1", "curl", "-s", f"{REGISTRY}:8099").returncode == 0, what="the receiver")
    owner.run(f"echo http://{REGISTRY}:8099/hook | shoal alerts add hook -")

    def list_received(status):
        received = map(json.loads, messages.read_text().split("\n")[:-1])
        return [problem for message in received if message["Status"] == status for problem in message["Problems"]]

    return list_received


def lose_a_wal_file(cluster, primary):
    """On all members, once none of them needs it for itself."""
    (name,) = cluster.query(primary, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    assert cluster.query(primary, "SELECT pg_switch_wal(); CHECKPOINT") is not None
    cluster.wait_for_writes()
    cluster.assert_stored(cluster.read_acknowledged())
    for host in HOSTS:
        assert cluster.query(host, "CHECKPOINT") is not None
        cluster.lab.docker(host, "exec", cluster.find_container(host), "rm", f"/data/postgres/pg_wal/{name}")


def test_lost_wal_and_a_database_without_a_primary_are_sent_as_alerts(cluster, capsys):
    owner, primary = cluster.owner, cluster.wait_for_all_members()
    list_received = add_receiver(owner)

    def wait_for_message(status, service):
        return until(
            lambda: next((problem for problem in list_received(status) if service in problem["What"]), None),
            what=f"the message that {service} is {status}",
            timeout_s=RECOVERY_DEADLINE_S,
            interval_s=1,
        )

    assert "missing files: 0" in check_wal(owner)
    assert list_received("firing") == []
    lose_a_wal_file(cluster, primary)
    assert "missing files: 1" in check_wal(owner)
    wait_for_message("firing", "pg_check-wal")

    owner.run("shoal exec pg_db -- patronictl pause --wait")
    cluster.lab.docker(primary, "exec", cluster.find_container(primary), "pg_ctl", "stop", "-D", "/data/postgres")
    start = time.time()
    outage = wait_for_message("firing", "pg_writes")
    with capsys.disabled():
        print(f"\n{outage['What']}: received after {time.time() - start:.0f} s")
    assert outage["Level"] == "down"
    owner.run("shoal exec pg_db -- patronictl resume")
    cluster.wait_for_writes()
    wait_for_message("resolved", "pg_writes")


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
    owner.run(restore.replace("--replace", "--replace --yes"))
    assert_restored()

    owner.run("shoal site backup")
    owner.restore_on_new_hosts()
    assert_restored()
    cluster.start_writers()
