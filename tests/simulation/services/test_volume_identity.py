"""A task runs on the volume that has its data, or waits. With simulated nodes."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument
from api.types.secret import DependencySpec
from api.types.swarm import Mount
from api.types.volumeidentity import Claim, Member
from manager import operations as ops
from manager.controlapi.secrets import DependencyMutations
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, with_label, with_replicas
from tests.simulation.services.test_volumes import BACKUP, MOVE, STANDBY, problems, serving
from tests.simulation.services.volumeworld import Disk, Volume, VolumeWorld

STAY, PREFER = {"shoal.volumes": "stay"}, {"shoal.volumes": "prefer"}
PINNED = pytest.mark.parametrize("labels", [MOVE, STAY, BACKUP], ids=["move", "stay", "backup"])


@pytest.fixture
def swarm():
    world = VolumeWorld()
    world._handlers |= DependencyMutations(world.store).handlers()
    world.run(world.control.create_dependency("secret", DependencySpec(name="restic", data=b"RESTIC_PASSWORD=x")))
    yield world
    world.close()


def stopped(swarm, labels):
    """Returns the disk with the volume of a service at scale 0."""
    swarm.create(spec_of(labels, mount=LOCAL), wait_s=30)
    (home,) = swarm.nodes()
    swarm.update(with_replicas, 0)
    return swarm.disks[home]


@PINNED
@pytest.mark.parametrize("reason", ["is missing", "is not the one that has the data", "is an outdated copy"])
def test_a_task_waits_for_its_own_volume(swarm, labels, reason):
    disk = stopped(swarm, labels)
    right = disk.volumes.pop("data")
    if reason != "is missing":
        disk.volumes["data"] = right.copy(-1) if "outdated" in reason else Volume(created_ns=-1)
    swarm.wait(1)
    swarm.update(with_replicas, 1)
    assert serving(swarm) == []
    assert f"its volume data {reason} on node" in problems(swarm)
    disk.volumes["data"] = right
    swarm.wait(5)
    assert (len(serving(swarm)), problems(swarm)) == (1, "")


@PINNED
def test_removing_the_volume_is_the_choice_to_start_empty(swarm, labels):
    stopped(swarm, labels).remove("data")
    swarm.update(with_replicas, 1)
    assert (len(serving(swarm)), problems(swarm)) == (1, "")


def test_prefer_falls_back_to_another_node_and_reports_it(swarm):
    stopped(swarm, PREFER).volumes.clear()
    swarm.update(with_replicas, 1)
    assert "the task uses it anyway" in problems(swarm)
    (home,) = swarm.nodes()
    swarm.drain(home)
    assert [volume_set.node_id for volume_set in swarm.sets()] == swarm.nodes() != [home]
    assert f"Node host-{home} has volume data with other data of web" in problems(swarm)


@PINNED
def test_a_claim_lasts_while_the_service_has_its_label(swarm, labels):
    volume = stopped(swarm, labels).volumes["data"]
    assert volume.claim.in_use
    swarm.run(swarm.control.remove_service("web"))
    swarm.wait(5)
    assert not volume.claim.in_use
    swarm.create(spec_of(mount=LOCAL))
    assert (volume.claim, swarm.sets()) == (None, [])


@PINNED
@pytest.mark.parametrize("removed", [False, True], ids=["service exists", "service removed"])
def test_a_node_that_joins_again_gets_its_task_back(swarm, labels, removed):
    swarm.create(spec_of(labels, mount=LOCAL))
    (home,) = swarm.nodes()
    swarm.lose_node(home, power=True)
    swarm.remove_node(home)
    swarm.wait(30)
    assert serving(swarm) == []
    if removed:
        swarm.run(swarm.control.remove_service("web"))
        swarm.wait(5)
    swarm.add_node()
    swarm.machines["n4"], swarm.disks["n4"] = swarm.hosts["n4"], Disk(swarm.disks[home].volumes)
    swarm.wait(15)
    if removed:
        swarm.create(spec_of(labels, mount=LOCAL))
    assert (swarm.nodes(), problems(swarm)) == (["n4"], "")


def test_managers_that_go_back_follow_the_newest_copy_and_keep_the_outdated_one(swarm):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=30)
    (old,), (earlier,) = swarm.nodes(), swarm.sets()
    swarm.lose_node(old, power=True)
    swarm.request("failover")
    swarm.wait(30)
    (new,) = swarm.nodes()
    swarm.update(with_replicas, 0)
    swarm.depose()
    swarm.write(lambda batch: batch.put(replace(earlier, meta=swarm.sets()[0].meta)))
    swarm.elect()
    swarm.return_node(old)
    swarm.wait(15)
    swarm.update(with_replicas, 1)
    assert swarm.nodes() == [new]
    assert [volume.old_copy_of for volume in swarm.disks[old].volumes.values()] == ["data"]


def test_a_node_that_never_had_the_data_cannot_claim_it(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL))
    (home,) = swarm.nodes()
    other = next(name for name in swarm.disks if name != home)
    claim = Claim(set_id="guessed", members=[Member(service="web", slot=1)], epoch=1 << 61)
    swarm.disks[other].volumes["data"] = Volume(claim=claim)
    swarm.wait(30)
    assert swarm.nodes() == [home]
    assert f"Node host-{other} has volume data with other data of web" in problems(swarm)


@pytest.mark.parametrize("label", ["shoal.volumes.standby", "all"])
def test_a_standby_copy_outlives_its_label_until_the_current_copy_is_confirmed(swarm, label):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=30)
    (home,), holder = swarm.nodes(), swarm.disks[swarm.sets()[0].standby.node_id]
    swarm.hosts[home].connected = False  # and the managers have not noticed yet
    swarm.update(lambda spec: replace(spec, labels={}) if label == "all" else with_label(spec, label, None))
    assert holder.standbys
    swarm.return_node(home)
    swarm.wait(15)
    assert not holder.standbys


def test_no_copy_expires_or_is_refreshed_while_the_current_one_is_missing(swarm):
    swarm.create(spec_of(STANDBY | {"shoal.volumes.keep-old": "2m"}, mount=LOCAL), wait_s=30)
    (old,) = swarm.nodes()
    swarm.request("move")
    swarm.wait(30)
    (new,) = swarm.nodes()
    swarm.update(with_replicas, 0)
    swarm.disks[new].volumes["data"] = Volume(created_ns=-1)
    swarm.wait(300)
    assert len(swarm.disks[old].volumes) == 1
    swarm.request("failover")
    swarm.update(with_replicas, 1)
    assert swarm.disks[swarm.nodes()[0]].volumes["data"].created_ns >= 0


def test_an_old_copy_no_longer_expires_once_the_current_volume_is_removed(swarm):
    swarm.create(spec_of(MOVE | {"shoal.volumes.keep-old": "2m"}, mount=LOCAL))
    (old,) = swarm.nodes()
    swarm.request("move")
    swarm.wait(15)
    (new,) = swarm.nodes()
    swarm.update(with_replicas, 0)
    swarm.disks[new].remove("data")
    swarm.update(with_replicas, 1, wait_s=300)
    assert len(swarm.disks[old].volumes) == 1
    assert "does not expire" in problems(swarm)


def test_a_restore_is_refused_before_it_stops_a_task_that_could_not_start_again(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL, constraint="node.id==n1"))
    swarm.create(spec_of(name="reader", mount=LOCAL, constraint="node.id==n1"))
    for node, reason in (("n2", "does not meet the constraints"), ("n1", "service reader also uses volume data")):
        with pytest.raises(Conflict, match=reason):
            swarm.request("restore", slot=1, node=node, restored={"data": "data.restored"})


def test_the_current_volume_of_another_service_cannot_be_adopted(swarm):
    swarm.create(spec_of(STAY, mount=LOCAL, constraint="node.id==n1"))
    swarm.create(spec_of(STAY, name="db", mount=replace(LOCAL, source="other"), constraint="node.id==n1"))
    with pytest.raises(Conflict, match="has the data of service db"):
        swarm.request("restore", slot=1, node="n1", restored={"data": "other"}, adopts=True)


def test_a_service_at_scale_0_can_be_backed_up(swarm):
    stopped(swarm, BACKUP)
    swarm.run(swarm.execute(ops.BackUpVolumes(ref="web")))
    swarm.wait(5)
    assert swarm.service("web").slots[1].backup.snapshot


def test_a_repository_is_held_only_by_a_run_whose_copy_is_ready(swarm):
    for name, node in (("web", "n1"), ("db", "n2")):
        swarm.create(spec_of(BACKUP, name=name, mount=LOCAL, constraint=f"node.id=={node}"))
    swarm.hosts["n1"].connected = False  # its copy makes no progress
    swarm.wait(3600)
    assert swarm.backups == [("db.1", "n2")]


def test_checks_follow_their_schedule_and_a_failure_is_a_problem(swarm):
    swarm.create(spec_of(BACKUP | {"shoal.backup": "@every 40m", "shoal.backup.check": "@every 15m"}, mount=LOCAL))
    swarm.wait(40 * 60)
    (home,) = swarm.nodes()
    swarm.disks[home].full = True
    swarm.wait(16 * 60)
    assert "The check of the backups of web.1 failed: full" in problems(swarm)
    swarm.hosts[home].connected = False
    swarm.update(with_label, "shoal.backup.keep", "last=1", wait_s=40 * 60)
    assert [order.keep for order in swarm.volumes.orders_for(home).backups] == [{}]


def test_the_secret_of_a_backup_is_in_use(swarm):
    swarm.create(spec_of(BACKUP, mount=LOCAL))
    with pytest.raises(InvalidArgument, match="in use by the following service: web"):
        swarm.run(swarm.control.remove_dependency("secret", "restic"))


def test_each_writable_mount_that_is_left_out_gets_a_warning(swarm):
    mounts = [
        LOCAL,
        Mount(type="volume", target="/cache"),
        *(Mount(type="bind", source=f"/srv{path}", target=path) for path in ("/included", "/uploads")),
        Mount(type="bind", source="/srv/conf", target="/conf", read_only=True),
        Mount(type="bind", source="/var/run/docker.sock", target="/socket"),
    ]
    spec = spec_of(MOVE | BACKUP | {"shoal.backup.binds": "/included/"})
    container = replace(spec.task_template.container_spec, mounts=mounts)
    spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    assert [warning.partition(":")[0] for warning in swarm.control.warnings(spec)] == [
        "moves and backups leave out the anonymous volume at /cache",
        "moves leave out the bind mount at /included",
        "moves and backups leave out the bind mount at /uploads",
    ]
    with pytest.raises(InvalidArgument, match="no bind mount at '/other'"):
        swarm.create(with_label(spec, "shoal.backup.binds", "/other"))


@pytest.mark.parametrize("ahead_s", [0, 1800])
def test_a_returning_node_does_not_undo_a_failover_after_the_clock_was_corrected(swarm, ahead_s):
    swarm.clock.offset_s += ahead_s
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=30)
    (old,), new = swarm.nodes(), swarm.sets()[0].standby.node_id
    swarm.lose_node(old, power=True)
    swarm.clock.offset_s -= ahead_s
    swarm.update_node(new, labels={"any": "write corrects the times"})
    swarm.request("failover")
    swarm.wait(30)
    swarm.return_node(old)
    swarm.wait(30)
    assert swarm.nodes() == [new]
    assert [volume.old_copy_of for volume in swarm.disks[old].volumes.values()] == ["data"]


@pytest.mark.parametrize("ahead_s", [0, 1800])
def test_a_failed_move_is_not_repeated_at_once_after_the_clock_was_corrected(swarm, ahead_s):
    swarm.clock.offset_s += ahead_s
    swarm.create(spec_of(MOVE, mount=LOCAL))
    swarm.request("move")
    swarm.wait(15)
    swarm.clock.offset_s -= ahead_s
    for disk in swarm.disks.values():
        disk.full = True
    swarm.drain(*swarm.nodes(), wait_s=15)
    assert [outcome.error for outcome in swarm.sets()[0].outcomes] == ["", "the disk is full", "the disk is full"]
