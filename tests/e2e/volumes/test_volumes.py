"""Moves, standby copies and backups on a swarm, as an operator uses them."""

import json
import os
import subprocess

import pytest

from lab import swarm
from tests.e2e.client import Docker, ModernDocker
from tests.e2e.services import Swarm, spec
from tests.support.volumes import CREDENTIALS, WRITER, Writer, copies, docker, volumes_root
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

MOVE = {"shoal.volumes": "move"}
MANAGERS = ("m1", "m2", "m3")


def other(worker):
    return {"w1": "w2", "w2": "w1"}[worker]


@pytest.fixture
def lab(swarm_lab):
    yield swarm_lab
    swarm_lab.heal()
    for worker in ("w1", "w2"):
        swarm_lab.docker("m1", "node", "update", "--availability", "active", worker)


def backup_labels(lab, name, repository, **more):
    repository.mkdir(exist_ok=True)
    ModernDocker(lab.socket("m1")).ok("secret", "create", name, "-", stdin=CREDENTIALS)
    labels = {"shoal.backup": "0 3 1 1 *", "shoal.backup.repository": str(repository), "shoal.backup.secret": name}
    return labels | {f"shoal.backup.{key}": value for key, value in more.items()}


def test_a_drain_moves_the_volumes_with_the_task(lab):
    writer = Writer(lab, "drained", "m2")
    first = writer.create(MOVE)
    docker(lab, "m1", "node", "update", "--availability", "drain", first)
    writer.running(other(first))
    old_a, old_b = writer.old_copies(first)
    assert writer.lines(other(first)) >= writer.lines(first, old_a) == writer.lines(first, old_b) > 0
    assert (writer.path(other(first)) / "log").read_text().startswith((writer.path(first, old_a) / "log").read_text())
    table = {line.split()[0]: line for line in writer.ok("ls").splitlines()}
    assert table["drained-a"].split()[1::2][:2] == [other(first), "drained.1"]
    assert "old copy, kept until" in table[old_a]
    assert writer.problems() == "[]"
    assert f"to node {first}: not available for new tasks" in writer.refused("move", "drained", first)


@pytest.mark.parametrize(("name", "labels"), [("plain", {}), ("labelled", {"shoal.volumes": "stay"})])
def test_data_that_a_new_service_does_not_have_is_a_fault_until_it_is_removed(lab, name, labels):
    api = Swarm(lab)

    def faults():
        found = api.get("/swarm/troubles")
        return [problem["What"] for problem in found if problem["Key"].startswith("volume-left/")]

    lab.docker("w1", "run", "--rm", "-v", f"{name}-left:/data", "busybox", "touch", "/data/row")
    mounts = [{"Type": "volume", "Source": f"{name}-left", "Target": "/data"}]
    placement = {"Placement": {"Constraints": ["node.hostname==w2"]}}
    api.create(spec(name, container={"Mounts": mounts}, task=placement, Labels=labels))
    until(lambda: faults() == [f"{name}.1 moved from w1 to w2 without its local volumes"], what="the fault")
    lab.docker("w1", "volume", "rm", f"{name}-left")
    until(lambda: not faults(), what="the end of the fault")
    api.remove(name)


def test_a_constraint_and_a_command_move_volumes_and_a_new_service_finds_them(lab):
    writer = Writer(lab, "travels")
    writer.create(MOVE | {"shoal.volumes.keep-old": "0s"}, "node.hostname == w1")
    (task,) = writer.api.running("travels")
    docker(lab, "m1", "service", "update", "-d", "--constraint-rm", "node.hostname == w1", "--constraint-add",
               "node.role == manager", "travels")  # fmt: skip
    manager = writer.until(lambda: (node := writer.running()).startswith("m") and node, "a move to a manager")
    assert len(writer.api.tasks("travels")) == 2, "the update must wait for the copy, and restart the task once"
    target = "m3" if manager != "m3" else "m2"
    before = writer.lines(manager)
    assert f"from {manager} to {target}" in writer.ok("move", "travels", target)
    writer.running(target)
    writer.until(lambda: not writer.names("w1") and not writer.names(manager), "the old copies to expire")
    writer.api.remove("travels")
    assert writer.create(MOVE, "node.role == manager") == target
    assert writer.lines(target) > before
    assert task["NodeID"] != writer.api.running("travels")[0]["NodeID"]


def test_a_blocked_move_reports_its_cause_and_the_task_keeps_running(lab):
    writer = Writer(lab, "stuck")
    source = writer.create(MOVE)
    target, (task,) = other(source), writer.api.running("stuck")
    docker(lab, target, "run", "--rm", "-v", "stuck-b:/b", "busybox", "touch", "/b/unrelated")
    assert "has another volume named stuck-b" in writer.refused("move", "stuck")
    assert os.listdir(writer.path(target, "stuck-b")) == ["unrelated"]
    docker(lab, target, "volume", "rm", "stuck-b")

    docker(lab, source, "run", "-d", "--name", "mine", "-v", "stuck-a:/a", "busybox", "sleep", "1d")
    assert f"container mine on node {source} uses the volume" in writer.refused("move", "stuck")
    docker(lab, source, "rm", "-f", "mine")

    mounts = [{"Type": "volume", "Source": "stuck-a", "Target": "/a"}]
    pinned = {"Placement": {"Constraints": [f"node.hostname == {source}"]}}
    writer.api.create(spec("reader", container={"Mounts": mounts}, task=pinned, Labels={"shoal.volumes": "stay"}))
    writer.api.running("reader")
    docker(lab, "m1", "node", "update", "--availability", "drain", source)
    writer.until(lambda: "service reader also uses volume stuck-a" in writer.problems(), "the reason")
    assert [task["ID"] for task in writer.api.running("stuck")] == [task["ID"]]
    assert "its volumes are copied first" in docker(lab, "m1", "service", "ps", "--no-trunc", "stuck")

    docker(lab, "m1", "service", "update", "-d", "--label-add", "shoal.volumes=move", "--constraint-rm",
               f"node.hostname == {source}", "reader")  # fmt: skip
    writer.running(target)
    assert writer.api.running("reader")[0]["NodeID"] == writer.api.running("stuck")[0]["NodeID"]
    writer.until(lambda: not copies(lab, target), "the copies to be removed")


def test_workers_that_do_not_reach_each_other_copy_through_a_manager(lab):
    writer = Writer(lab, "relayed")
    source = writer.create(MOVE)
    content = os.urandom(8 << 20)
    (writer.path(source) / "large").write_bytes(content)
    lab.partition(["w1"], ["w2"])
    writer.ok("move", "relayed")
    assert (writer.path(writer.running(other(source))) / "large").read_bytes() == content


@pytest.mark.parametrize("fault", ["kill", "power_off"])
def test_a_move_through_a_manager_goes_on_when_that_manager_fails(lab, fault):
    name = f"rerouted-{fault[0]}"
    writer = Writer(lab, name)
    source = writer.create(MOVE)
    content = os.urandom(60 << 20)
    (writer.path(source) / "large").write_bytes(content)
    lab.partition(["w1"], ["w2"])

    def received():
        return {host: int(lab.run(host, "cat", "/sys/class/net/eth0/statistics/rx_bytes").stdout) for host in MANAGERS}

    before = received()
    writer.ok("move", "-d", name)
    relay = until(lambda: next((host for host, size in received().items() if size > before[host] + (4 << 20)), None))
    getattr(lab, fault)(relay)
    try:
        writer.manager = next(host for host in MANAGERS if host != relay)
        assert (writer.path(writer.running(other(source))) / "large").read_bytes() == content
        assert writer.lines(other(source)) >= writer.lines(source, writer.old_copies(source)[0])
    finally:
        lab.start(relay)
        swarm.wait_ready(lab, 5)


def test_a_move_goes_on_under_a_new_leader(lab):
    leader = next(row["Hostname"] for row in swarm.nodes(lab, "m1") if row["ManagerStatus"] == "Leader")
    writer = Writer(lab, "orphan", next(host for host in ("m1", "m2") if host != leader))
    source = writer.create(MOVE)
    (writer.path(source) / "large").write_bytes(os.urandom(100 << 20))
    writer.ok("move", "-d", "orphan")
    lab.power_off(leader)
    try:
        writer.running(other(source))
        assert writer.lines(other(source)) >= writer.lines(source, writer.old_copies(source)[0])
    finally:
        lab.start(leader)
        swarm.wait_ready(lab, 5)


def test_a_failover_loses_no_more_than_it_says_and_the_old_data_is_kept(lab):
    writer = Writer(lab, "standby")
    source = writer.create(MOVE | {"shoal.volumes.standby": "5s"})
    before = writer.lines(source)
    taken = writer.until(lambda: writer.standby()["Time"], "the first standby copy")
    writer.until(lambda: writer.standby()["Time"] > taken, "a refresh")
    assert "--force" in writer.refused("failover", "standby")
    lab.partition([source], [host for host in ("m1", "m2", "m3", "w1", "w2") if host != source])
    writer.until(lambda: "shoal volume failover standby" in writer.problems(), "the hint")
    assert "writes of the last" in writer.ok("failover", "standby")
    target = writer.running(other(source))
    assert writer.lines(target) >= before
    assert writer.containers(source), "nothing has told the old task to stop"
    lab.heal()
    old_a, _ = writer.old_copies(source)
    assert writer.lines(source, old_a) > before
    assert not writer.containers(source)
    writer.until(lambda: f"shoal volume rm {old_a}" in writer.problems(), "the report of the old copy")
    writer.until(lambda: writer.standby()["Node"] == source and writer.standby()["Time"], "a new standby")
    docker(lab, source, "volume", "rm", *writer.names(source))
    writer.until(lambda: writer.problems() == "[]", "the problem to end")
    docker(lab, "m1", "service", "update", "-d", "--label-rm", "shoal.volumes.standby", "standby")
    writer.until(lambda: not copies(lab, source), "the standby copy to be removed")
    assert writer.names(source) == []


@pytest.mark.parametrize("fault", ["partition", "dead daemon"])
def test_an_exclusive_task_has_stopped_before_its_successor_starts(lab, fault):
    writer = Writer(lab, f"exclusive-{fault[0]}")
    source = writer.create({"shoal.exclusive": "true"})
    (old,) = writer.containers(source)
    if fault == "partition":
        lab.partition([source], [host for host in ("m1", "m2", "m3", "w1", "w2") if host != source])
    else:
        lab.kill(source)
    (new,) = writer.until(lambda: writer.containers(other(source)), "the successor", 120)
    if fault == "dead daemon":
        lab.start(source)
    ended = Docker(lab.socket(source)).inspect(old["Id"])["State"]
    assert not ended["Running"]
    assert "lost contact with the managers" in ended["Error"]
    assert ended["FinishedAt"] < Docker(lab.socket(other(source))).inspect(new["Id"])["State"]["StartedAt"]


def test_backups_are_consistent_pruned_restored_and_readable_by_plain_restic(lab, tmp_path):
    writer, repository = Writer(lab, "saved", "m3"), tmp_path / "repository"
    labels = backup_labels(lab, "saved", repository, keep="last=2", command="echo dump >/a/dump")
    source = writer.create(MOVE | labels)
    for _ in range(3):
        before = writer.lines(source)
        assert "made snapshot" in writer.ok("backup", "saved")
    snapshots = json.loads(writer.ok("backups", "--json", "saved"))
    assert [(snapshot["Name"], snapshot["Volumes"]) for snapshot in snapshots] == [
        ("saved.1", ["saved-a", "saved-b"])
    ] * 2
    assert writer.row()["Backup"]["Snapshot"] == snapshots[-1]["ID"]
    assert copies(lab, source) == []

    restic = ["restic", "--no-cache", "-r", str(repository), "dump", "latest", "/saved-a/dump"]
    plain = subprocess.run(
        restic, env=os.environ | {"RESTIC_PASSWORD": "correct horse"}, capture_output=True, check=True
    )
    assert plain.stdout == b"dump\n"

    writer.ok("restore", "saved", "--node", "m2")
    new_a, new_b = writer.names("m2")
    assert before <= writer.lines("m2", new_b) <= writer.lines("m2", new_a) <= writer.lines("m2", new_b) + 1

    (writer.path(source) / "later").touch()
    writer.ok("restore", "saved", "--replace")
    writer.running(source)
    assert sorted(os.listdir(writer.path(source))) == ["dump", "log"]
    old = next(name for name in writer.names(source) if ".old-" in name)
    assert "later" in os.listdir(writer.path(source, old))
    writer.until(lambda: "keeps the data" in writer.problems(), "a reminder of the replaced copy")
    assert f"warning  disk: Node {source} keeps the data" in lab.run("m1", "shoal", "doctor").stdout

    docker(lab, "m1", "service", "update", "-d", "--label-add", "shoal.backup.command=echo no disk; exit 3", "saved")
    assert "exited with code 3: no disk" in writer.refused("backup", "saved")
    assert "The backup of saved.1 failed" in writer.problems()
    docker(lab, "m1", "service", "update", "-d", "--label-rm", "shoal.backup.command", "--label-add",
               "shoal.backup=@every 2s", "saved")  # fmt: skip
    writer.until(lambda: "backup of" not in writer.problems(), "a scheduled backup")


def test_data_follows_a_stack_through_redeploy_scale_to_zero_and_rollback(lab, tmp_path):
    writer, stack = Writer(lab, "kept_db"), tmp_path / "stack.json"

    def deploy(version):
        service = {
            "image": "busybox",
            "command": ["sh", "-c", WRITER.replace("$", "$$")],
            "environment": {"VERSION": version},
            "volumes": ["db-a:/a", "db-b:/b"],
            "deploy": {"labels": MOVE, "placement": {"constraints": ["node.role == worker"]}},
        }
        stack.write_text(
            json.dumps({"version": "3.9", "services": {"db": service}, "volumes": {"db-a": {}, "db-b": {}}})
        )
        docker(lab, "m1", "stack", "deploy", "--detach", "-c", str(stack), "kept")

    def writes(node, version):
        """Waits for a task of this version that appends to the data. Returns the number of lines."""

        def environments():
            tasks = writer.api.tasks("kept_db", "running")
            return [task["Spec"]["ContainerSpec"]["Env"] for task in tasks]

        writer.until(lambda: environments() == [[f"VERSION={version}"]], f"version {version}")
        writer.running(node)
        before = writer.until(lambda: writer.lines(node), "the first line")
        return writer.until(lambda: (lines := writer.lines(node)) > before and lines, "another line")

    deploy("1")
    first = writer.running()
    second = other(first)
    writes(first, "1")
    (writer.path(first) / "marker").write_text("kept")
    writer.ok("move", "kept_db")
    moved = writes(second, "1")
    (task,) = writer.api.running("kept_db")
    deploy("1")
    writes(second, "1")
    assert [task["ID"] for task in writer.api.running("kept_db")] == [task["ID"]]

    deploy("2")
    writes(second, "2")
    writer.ok("move", "kept_db")
    writes(first, "2")
    docker(lab, "m1", "service", "rollback", "-d", "kept_db")
    rolled_back = writes(first, "1")

    docker(lab, "m1", "service", "scale", "-d", "kept_db=0")
    writer.until(lambda: not writer.containers(first), "the task to stop")
    docker(lab, "m1", "node", "update", "--availability", "drain", first)
    docker(lab, "m1", "service", "scale", "-d", "kept_db=1")
    assert writes(second, "1") > rolled_back > moved
    assert (writer.path(second) / "marker").read_text() == "kept"
    docker(lab, "m1", "stack", "rm", "kept")


def test_uncovered_mounts_get_a_warning_and_a_listed_bind_is_backed_up_and_checked(lab, tmp_path):
    writer, cli = Writer(lab, "mixed"), ModernDocker(lab.socket("m1"))
    cli.ok("build", "-q", "-t", "declares", "-", stdin="FROM busybox\nVOLUME /db/data\nSTOPSIGNAL KILL\n")
    assert lab.run("w1", "sh", "-c", "mkdir /var/lib/uploads; echo saved >/var/lib/uploads/file").returncode == 0
    labels = MOVE | backup_labels(lab, "mixed", tmp_path / "repository", binds="/uploads", check="@every 5s")
    created = cli.run(
        *("service", "create", "-d", "--name=mixed", "--constraint=node.hostname==w1", "--mount=src=mixed-a,dst=/db"),
        *("--mount=type=bind,src=/var/lib/uploads,dst=/uploads", *(f"--label={k}={v}" for k, v in labels.items())),
        *("declares", "sleep", "1d"),
    )
    assert "moves leave out the bind mount at /uploads" in created.err
    writer.running("w1")
    writer.until(lambda: "backups leave out the anonymous volume at /db/data" in writer.problems(), "the warning")

    writer.ok("backup", "mixed")
    checked = writer.until(lambda: writer.row()["Backup"]["Checked"] and writer.row()["Backup"], "a check")
    assert checked["CheckError"] == ""
    restored = writer.ok("restore", "mixed").partition(" as ")[2].split(", ")[0]
    assert (writer.path("w1", restored) / "file").read_text() == "saved\n"

    cli.ok("service", "update", "-d", "--constraint-rm=node.hostname==w1", "--label-rm=shoal.backup.check", "mixed")
    assert "lacks /var/lib/uploads" in writer.refused("move", "mixed", "w2")
    writer.running("w1")


def test_a_failover_refuses_a_damaged_standby_copy_and_keeps_it(lab):
    writer = Writer(lab, "damaged")
    source = writer.create(MOVE | {"shoal.volumes.standby": "1h"})
    writer.until(lambda: writer.standby()["Time"], "the standby copy")
    (log,) = volumes_root(lab, other(source)).glob(".copies/*/a/damaged-a/log")
    log.unlink()
    assert "has changed since it was made" in writer.refused("failover", "--force", "damaged")
    writer.running(source)
    assert [".standby-" in name for name in writer.names(other(source))] == [True, True]


def test_an_exec_waits_for_the_end_of_a_freeze(lab):
    writer = Writer(lab, "thawed")
    node = writer.create(MOVE | {"shoal.volumes.standby": "5s"})
    (container,) = writer.containers(node)
    curl = ["curl", "-sN", "--max-time", "90", "--unix-socket", lab.socket(node), "http://x/v1.44/events"]
    with subprocess.Popen(curl, stdout=subprocess.PIPE, text=True) as paused:
        try:
            assert any('"pause"' in line and container["Id"] in line for line in paused.stdout)
            created = ModernDocker(lab.socket(node)).http(
                "POST", f"/containers/{container['Id']}/exec", {"Cmd": ["true"]}
            )
        finally:
            paused.kill()
    assert created.status == 201, created.body


def test_the_standby_copy_of_a_volume_that_was_emptied_is_kept(lab):
    writer = Writer(lab, "emptied")
    source = writer.create(MOVE | {"shoal.volumes.standby": "5s"})
    writer.until(lambda: writer.standby()["Time"], "the standby copy")
    docker(lab, "m1", "service", "scale", "-d", "emptied=0")
    writer.until(lambda: not writer.containers(source), "the task to stop")
    (writer.path(source) / "log").unlink()
    kept, _ = writer.until(lambda: len(names := writer.names(other(source))) == 2 and names, "the kept copy")
    assert writer.lines(other(source), kept) > 0
    writer.until(lambda: kept in writer.problems(), "the warning")
