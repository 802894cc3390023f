"""A host loses power at each step of a move, a failover and a restore. Afterwards one copy is current and complete."""

import os
import threading

import pytest

from base import faultpoint
from lab import swarm
from lab.lab import running
from lab.state import alive
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.support.volumes import CREDENTIALS, Writer, copies, volumes_root
from tests.support.waiting import until

pytestmark = [pytest.mark.heartbeat("5s"), pytest.mark.timeout(900)]
MOVE = {"shoal.volumes": "move"}
OTHER = {"w1": "w2", "w2": "w1"}


@pytest.fixture(scope="module")
def _lab():
    with running(f"{RUN}-vol", managers=1, workers=2) as lab:
        swarm.form(lab)
        yield lab


@pytest.fixture
def lab(_lab):
    yield _lab
    for host in ("m1", "w1", "w2"):
        if not alive(_lab.host(host).daemon):
            _lab.start(host)
    swarm.wait_ready(_lab, 3)
    _lab.docker("m1", "service", "rm", *_lab.docker("m1", "service", "ls", "-q").split())


def arm(lab, host, point):
    lab.stop(host)
    lab.start(host, env={faultpoint.VARIABLE: point})
    swarm.wait_ready(lab, 3)


def crashed(lab, host, point):
    until(lambda: not alive(lab.host(host).daemon), what=f"{host} to reach {point}")


def interrupt(writer, host, point, *command, stay_down=False):
    """Runs the command; the host loses power at the point, and comes back."""
    lab = writer.lab
    arm(lab, host, point)
    writer.running()
    client = threading.Thread(target=writer.command, args=command)
    client.start()
    crashed(lab, host, point)
    lab.power_off(host)
    if stay_down:
        writer.until(lambda: not writer.row()["Transfer"], "the transfer to be cancelled")
    lab.start(host)
    client.join()
    swarm.wait_ready(lab, 3)


def only_copy(writer, at_least):
    """The task runs on the one node that has the volumes under their names, and that copy has every line."""
    node = writer.running()
    for old in writer.old_copies(OTHER[node]):
        assert ".old-" in old
    assert writer.lines(node) >= at_least
    assert (writer.path(node, writer.volumes[1]) / "marker").read_text() == "kept"
    return node


MOVE_STEPS = [
    *(
        ("source", point)
        for point in ("copy.served:1", "copy.served:2", "copy.served:4", "copy.created", "copy.installed")
    ),
    *(
        ("target", f"copy.{point}")
        for point in ("received:1", "received:2", "complete", "created:2", "installed:1", "installed:2")
    ),
    *(("leader", f"copy.planned:{times}") for times in (1, 2, 3, 4)),
]


def test_power_loss_at_every_step_of_a_move(lab):
    writer = Writer(lab, "moved")
    source = writer.create(MOVE)
    (writer.path(source, "moved-b") / "marker").write_text("kept")
    for role, point in MOVE_STEPS:
        print(role, point)
        host = {"source": source, "target": OTHER[source], "leader": "m1"}[role]
        interrupt(writer, host, point, "move", "moved")
        node = only_copy(writer, 1)
        if node != source:  # the newest old copy has all that the old task ever wrote
            old = max(name for name in writer.names(source) if name.startswith("moved-a"))
            assert (writer.path(node) / "log").read_text().startswith((writer.path(source, old) / "log").read_text())
        source = node
        writer.until(lambda: not copies(lab, "w1") and not copies(lab, "w2"), "the copies to be removed")


@pytest.mark.parametrize("point", ["copy.received:1", "copy.installed:2"])
def test_a_target_that_stays_down_cancels_the_move(lab, point):
    writer = Writer(lab, f"back{point[-1]}")
    source = writer.create(MOVE)
    (writer.path(source, writer.volumes[1]) / "marker").write_text("kept")
    interrupt(writer, OTHER[source], point, "move", writer.name, stay_down=True)
    assert only_copy(writer, 1) == source
    writer.until(lambda: not writer.names(OTHER[source]) and not copies(lab, OTHER[source]), "the target to clean up")


def test_power_loss_at_every_step_of_a_failover(lab):
    writer = Writer(lab, "failed")
    source = writer.create(MOVE)
    (writer.path(source, "failed-b") / "marker").write_text("kept")
    writer.label("shoal.volumes.standby", "5s")
    steps = [("target", "copy.created"), ("target", "copy.installed:1"), ("target", "copy.installed:2")]
    steps += [("source", "copy.installed"), *(("leader", f"copy.planned:{times}") for times in (1, 2, 3))]
    for role, point in steps:
        print(role, point)
        before = writer.lines(source)
        for _ in range(2):  # the second copy was certainly begun after `before`
            seen = writer.until(lambda: writer.standby()["Time"], "a standby copy")
            writer.until(lambda seen=seen: writer.standby()["Time"] > seen, "a refresh")
        host = {"source": source, "target": OTHER[source], "leader": "m1"}[role]
        interrupt(writer, host, point, "failover", "--force", "failed")
        assert only_copy(writer, before) == OTHER[source]
        source = OTHER[source]


def test_power_loss_at_every_step_of_a_restore(lab, tmp_path):
    ModernDocker(lab.socket("m1")).ok("secret", "create", "restic", "-", stdin=CREDENTIALS)
    labels = {"shoal.backup": "@yearly", "shoal.backup.repository": str(tmp_path), "shoal.backup.secret": "restic"}
    writer = Writer(lab, "restored")
    node = writer.create(MOVE | labels)
    (writer.path(node, "restored-b") / "marker").write_text("kept")
    before = writer.lines(node)
    writer.ok("backup", "restored")
    # Two installs make the restored volumes; then each volume takes two renames.
    steps = [(node, "copy.restored"), *((node, f"copy.installed:{times}") for times in (1, 3, 4, 5, 6))]
    for host, point in [*steps, *(("m1", f"copy.planned:{times}") for times in (1, 2, 3))]:
        print(host, point)
        for name in writer.volumes:
            (writer.path(node, name) / "later").touch()
        interrupt(writer, host, point, "restore", "--replace", "restored")
        assert only_copy(writer, before) == node
        replaced = point not in ("copy.restored", "copy.installed:1")
        assert [(writer.path(node, name) / "later").exists() for name in writer.volumes] == [not replaced] * 2
        writer.until(lambda: not any(copy.startswith("restore") for copy in copies(lab, node)), "a clean-up")


def test_a_daemon_that_dies_during_a_freeze_leaves_the_task_running(lab):
    writer = Writer(lab, "frozen")
    source = writer.create(MOVE)
    log = open(writer.path(source) / "log")  # noqa: SIM115 - the path goes through the daemon's process
    (task,) = writer.api.running("frozen")
    arm(lab, source, "copy.frozen")
    writer.label("shoal.volumes.standby", "1h")
    crashed(lab, source, "copy.frozen")
    with log:
        log.read()
        until(lambda: log.read() or None, what="the task to write again")
    lab.start(source)
    writer.until(lambda: writer.standby()["Time"], "the standby copy")
    writer.until(
        lambda: [container["State"] for container in writer.containers(source)] == ["running"], "the container to run"
    )
    assert [task["ID"] for task in writer.api.running("frozen")] == [task["ID"]]


def test_a_full_disk_on_the_target_does_not_stop_the_task(lab):
    writer = Writer(lab, "large")
    source = writer.create(MOVE)
    target, (task,) = OTHER[source], writer.api.running("large")
    (writer.path(source) / "large").write_bytes(os.urandom(20 << 20))
    with open(writer.path(source) / "holes", "wb") as file:
        file.truncate(100 << 20)
    (volumes_root(lab, target) / ".copies").mkdir(exist_ok=True)
    inside = ("nsenter", "-t", str(lab.host(target).daemon.pid), "-m")
    directory = "/var/lib/shoal/volumes/.copies"
    for options, reason in (("size=16m", "not enough disk space"), ("size=64m,nr_inodes=6", "No space left")):
        assert (
            os.spawnvp(os.P_WAIT, "nsenter", [*inside, "mount", "-t", "tmpfs", "-o", options, "small", directory]) == 0
        )
        try:
            assert reason.lower() in writer.refused("move", "large").lower()
            writer.until(lambda: not copies(lab, target), "the copy to be removed")
        finally:
            os.spawnvp(os.P_WAIT, "nsenter", [*inside, "umount", directory])
        assert [task["ID"] for task in writer.api.running("large")] == [task["ID"]]
    writer.ok("move", "large")
    assert (writer.path(writer.running(target)) / "holes").stat().st_blocks < 100
