"""The leader's side of moves, standby copies, backups and fencing, with simulated nodes."""

import os
import random
from contextlib import suppress

import pytest
from msgspec.structs import replace

from api.errors import Conflict, InvalidArgument, NotFound
from api.types.objects import TaskState
from api.types.secret import DependencySpec
from api.types.swarm import Mount
from daemon.features.volumes.listing import list_volumes
from manager.controlapi.secrets import DependencyMutations
from manager.problems.rules import check_service
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, NFS, with_constraint, with_image, with_label, with_replicas
from tests.simulation.services.volumeworld import HEARTBEAT_S, Volume, VolumeWorld

MOVE = {"shoal.volumes": "move"}
STANDBY = MOVE | {"shoal.volumes.standby": "10s"}
EXCLUSIVE = {"shoal.exclusive": "true"}
BACKUP = {"shoal.backup": "0 * * * *", "shoal.backup.repository": "/backups", "shoal.backup.secret": "restic"}
PER_SLOT = Mount(type="volume", source="data-{{.Task.Slot}}", target="/data")
SEEDS = int(os.environ.get("SHOAL_VOLUME_SEEDS", "8"))


@pytest.fixture
def swarm():
    world = VolumeWorld()
    yield world
    world.close()


def problems(swarm, name="web"):
    found = check_service(swarm.store.view(), swarm.service(name), swarm.clock.now_ns())
    return " | ".join(f"{problem.what}: {problem.why}" for problem in found)


def serving(swarm, name="web"):
    return [task for task in swarm.tasks(name) if task.wanted and task.status.state is TaskState.RUNNING]


def test_replicas_move_one_after_the_other(swarm):
    swarm.create(spec_of(MOVE, mount=PER_SLOT, replicas=3, constraint="node.id==n1"))
    swarm.update(with_constraint, "node.id!=n1", wait_s=0)
    for _ in range(150):
        swarm.wait(0.2)
        assert len(serving(swarm)) >= 2
    assert len(swarm.nodes()) == 3
    assert "n1" not in swarm.nodes()
    assert swarm.service("web").update_status.state == "completed"


def test_services_that_share_a_volume_start_on_one_node_and_move_together(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL), wait_s=0)
    swarm.create(spec_of(MOVE, mount=LOCAL, name="worker", replicas=2))
    (home,) = {*swarm.nodes(), *swarm.nodes("worker")}
    swarm.drain(home)
    swarm.wait(15)
    (new,) = {*swarm.nodes(), *swarm.nodes("worker")}
    assert new != home
    assert len(swarm.nodes("worker")) == 2


def listed_users(swarm):
    return [(row.slots, row.owners) for row in list_volumes(swarm.store.view(), {}) if row.slots]


def test_a_replica_that_was_scaled_away_is_no_user_of_a_shared_volume(swarm):
    swarm.create(spec_of(MOVE | {"shoal.share-volumes": "true"}, mount=LOCAL, constraint="node.id==n1"))
    swarm.update(with_replicas, 2)
    assert listed_users(swarm) == [(["web.1", "web.2"], ["web.1", "web.2"])]
    swarm.update(with_replicas, 1)
    assert listed_users(swarm) == [(["web.1"], ["web.1"])]
    swarm.update(with_constraint, "node.id==n2", wait_s=30)
    assert swarm.nodes() == ["n2"]
    swarm.update(with_replicas, 0)
    assert listed_users(swarm) == [(["web.1"], ["web.1"])]


def test_a_replica_that_was_scaled_away_keeps_a_volume_of_its_own(swarm):
    swarm.create(spec_of(MOVE, mount=PER_SLOT, replicas=2, constraint="node.id==n1"))
    swarm.update(with_replicas, 1)
    assert [slots for slots, _ in listed_users(swarm)] == [["web.1"], ["web.2"]]


@pytest.mark.parametrize(
    ("labels", "constraint", "count"),
    [(MOVE, "node.id!=n3", 1), (MOVE, "node.id==n1", 0), ({"shoal.volumes": "stay"}, "node.id!=n3", 0)],
)
def test_the_listing_has_the_nodes_to_which_a_volume_can_move(swarm, labels, constraint, count):
    swarm.create(spec_of(labels, mount=LOCAL, constraint=constraint))
    (row,) = list_volumes(swarm.store.view(), {})
    assert len(row.move_targets) == count
    assert not {row.node_id, "n3"} & set(row.move_targets)


def test_a_failed_move_tries_another_node_and_then_waits_with_the_reasons(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL))
    (task,) = serving(swarm)
    for disk in swarm.disks.values():
        disk.full = True
    swarm.drain(task.node_id)
    swarm.wait(600)
    assert [task.id for task in serving(swarm)] == [task.id]
    assert "the disk is full" in problems(swarm)
    swarm.disks[next(name for name in swarm.disks if name != task.node_id)].full = False
    swarm.wait(1000)
    assert len(serving(swarm)) == 1
    assert swarm.nodes() != [task.node_id]


def test_a_volume_that_the_spec_gains_after_the_last_pass_is_not_set_aside(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL))
    (source,) = swarm.nodes()
    swarm.disks[source].volumes["other"] = Volume(writes=[1])
    swarm.request("move")
    while not any("data" in disk.volumes for name, disk in swarm.disks.items() if name != source):
        swarm.wait(0.1)
    both = spec_of(MOVE, mount=LOCAL)
    both.task_template.container_spec.mounts.append(replace(LOCAL, source="other", target="/other"))
    swarm.deploy(both)
    assert swarm.nodes() != [source]
    assert swarm.disks[source].volumes["other"].writes == [1]


def test_an_old_copy_expires_only_while_the_current_one_is_there(swarm):
    swarm.create(spec_of(MOVE | {"shoal.volumes.keep-old": "1m"}, mount=LOCAL))
    (old,) = swarm.nodes()
    swarm.request("move")
    swarm.wait(15)
    (new,) = swarm.nodes()
    swarm.lose_node(new)
    swarm.wait(120)
    assert len(swarm.disks[old].volumes) == 1
    assert serving(swarm) == []
    swarm.return_node(new)
    swarm.wait(15)
    assert swarm.disks[old].volumes == {}


def test_a_task_does_not_start_empty_when_its_node_is_removed(swarm):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=30)
    (home,) = swarm.nodes()
    written = list(swarm.disks[home].volumes["data"].writes)
    swarm.wait(11)
    swarm.lose_node(home, power=True)
    swarm.remove_node(home)
    swarm.wait(60)
    assert "has left the swarm. Join the node again, or run shoal volume failover web" in problems(swarm)
    swarm.request("failover")
    swarm.wait(30)
    (new,) = swarm.nodes()
    assert swarm.disks[new].volumes["data"].writes[: len(written)] == written
    assert swarm.sets()[0].standby.node_id not in ("", new)


def test_the_record_ends_with_the_volumes_of_a_removed_service(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL))
    (home,) = swarm.nodes()
    swarm.run(swarm.control.remove_service("web"))
    swarm.wait(30)
    assert len(swarm.sets()) == 1
    swarm.disks[home].remove("data")
    swarm.wait(5)
    assert swarm.sets() == []


@pytest.mark.parametrize("then", ["nothing", "remove the node", "create the service again", "scale down and up"])
def test_the_successor_of_an_exclusive_task_waits_for_the_end_of_the_lease(swarm, then):
    spec = spec_of(EXCLUSIVE, mount=NFS)
    swarm.create(spec)
    (home,) = swarm.nodes()
    swarm.lose_node(home, unnoticed_s=HEARTBEAT_S)
    if then == "remove the node":
        swarm.remove_node(home)
    elif then == "create the service again":
        swarm.run(swarm.control.remove_service("web"))
        swarm.create(spec, wait_s=0)
    elif then == "scale down and up":
        swarm.update(with_replicas, 0, wait_s=1)
        swarm.update(with_replicas, 1, wait_s=0)
    swarm.wait(45)  # the world checks that the slot never runs twice
    assert [task.node_id != home for task in serving(swarm)] == [True]


def test_adding_the_exclusive_label_replaces_the_task(swarm):
    swarm.create(spec_of())
    swarm.update(with_label, "shoal.exclusive", "true")
    assert [task.labels for task in serving(swarm)] == [EXCLUSIVE]
    assert len(swarm.tasks("web")) == 2


def test_backups_follow_the_schedule_and_the_volume_and_failures_are_problems(swarm):
    swarm.create(spec_of(MOVE | BACKUP, mount=LOCAL))
    assert "secret restic with the backup credentials does not exist" in problems(swarm)
    swarm._handlers |= DependencyMutations(swarm.store).handlers()
    swarm.run(swarm.control.create_dependency("secret", DependencySpec(name="restic", data=b"RESTIC_PASSWORD=x")))
    (first,) = swarm.nodes()
    swarm.wait(3600)
    assert (swarm.backups, problems(swarm)) == ([("web.1", first)], "")
    swarm.drain(first)
    (second,) = swarm.nodes()
    swarm.disks[second].full = True
    swarm.wait(3600)
    assert swarm.backups[-1] == ("web.1", second)
    assert "The backup of web.1 failed: the last backup is 60 min old; full" in problems(swarm)
    swarm.disks[second].backup_error = "failed to open s3:https://key:ab/cd@host/bucket"
    swarm.wait(600)
    assert "failed to open s3:https://<hidden>@host/bucket" in problems(swarm)
    swarm.disks[second].full = False
    swarm.wait(600)
    assert problems(swarm) == ""


@pytest.mark.parametrize(
    ("labels", "more", "message"),
    [
        (MOVE, {"mount": None}, "no named local volume"),
        (MOVE, {"mount": NFS}, "no named local volume"),
        (MOVE, {"mount": replace(LOCAL, source="{{.Node.Hostname}}")}, "changes with the task or its node"),
        (MOVE, {"restart": "none"}, "restart condition none"),
        ({"shoal.volumes.standby": "5m"}, {}, "needs the label shoal.volumes=move"),
        (MOVE | {"shoal.volumes.standby": "1s"}, {}, "not a duration from 5s"),
        (MOVE | {"shoal.volumes.standy": "5m"}, {}, "unknown label"),
        ({"shoal.backup": "@daily"}, {}, "needs the label shoal.backup.repository"),
        (BACKUP | {"shoal.backup": "soon"}, {}, "label shoal.backup"),
        (BACKUP | {"shoal.backup.repository": "rclone:remote:"}, {}, "invalid backup repository"),
        (BACKUP | {"shoal.backup.repository": "sftp:-oProxyCommand=x@host:/"}, {}, "invalid backup repository"),
        (BACKUP | {"shoal.backup.repository": "s3:https://key:abcd@host/bucket"}, {}, "has a user or password"),
        (BACKUP | {"shoal.backup.repository": "s3:https://key:ab/cd@host/bucket"}, {}, "has a user or password"),
        (BACKUP | {"shoal.backup.keep": "daily=0"}, {}, "invalid retention rule"),
        (EXCLUSIVE, {"order": "start-first"}, "runs two tasks at once"),
        ({"shoal.exclusive": "yes"}, {}, "neither true nor false"),
    ],
)
def test_labels_that_cannot_work_are_refused(swarm, labels, more, message):
    with pytest.raises(InvalidArgument, match=message):
        swarm.create(spec_of(labels, **({"mount": LOCAL} | more)))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_random_operations_and_faults_lose_no_write(swarm, seed):
    """The world checks each commit and each start. At the end every slot must run on its current copy."""
    rng, down = random.Random(seed), set()
    extras = [{}, EXCLUSIVE, {"shoal.canary": "1"}, {"shoal.min-available": "1"}, {"shoal.stop-delay": "3s"}]
    labels = rng.choice([MOVE, STANDBY]) | rng.choice(extras) | rng.choice(extras)
    web = spec_of(labels, mount=rng.choice([LOCAL, PER_SLOT]))
    names = ["web", *["worker"] * rng.randrange(2)]
    for name in names:
        swarm.create(replace(web, name=name))

    def lose(node):
        if node not in down:
            down.add(node)
            swarm.lose_node(node, power=rng.random() < 0.5, unnoticed_s=HEARTBEAT_S)

    def come_back(node):
        if node in down:
            down.remove(node)
            swarm.return_node(node)

    def new_leader(_):
        swarm.depose()
        swarm.wait(rng.random() * 3)
        swarm.elect()

    def create_again(_):
        swarm.run(swarm.control.remove_service("web"))
        swarm.wait(rng.random() * 3)
        swarm.create(web, wait_s=0)

    actions = [
        lose, come_back, come_back, new_leader, create_again,
        lambda node: swarm.update_node(node, availability=rng.choice(["drain", "active", "active", "pause"])),
        lambda node: swarm.request("move", slot=1, node=node),
        lambda node: swarm.request("move", slot=1),
        lambda node: swarm.request("failover", slot=1, force=True),
        lambda node: swarm.update(with_constraint, f"node.id!={node}", wait_s=0),
        lambda node: swarm.update(with_image, f"v{rng.random()}", wait_s=0),
        lambda node: swarm.update(with_replicas, rng.randrange(3), wait_s=0),
        lambda node: [swarm.crash(task) for task in serving(swarm)[:1]],
    ]  # fmt: skip
    for _ in range(30):
        with suppress(Conflict, InvalidArgument, NotFound):
            rng.choice(actions)(rng.choice(["n1", "n2", "n3"]))
        swarm.wait(rng.choice([0.1, 0.6, 1.5, 4, 20]))
    for node in ("n1", "n2", "n3"):
        come_back(node)
        swarm.update_node(node, availability="active")
    swarm.update(lambda spec: with_label(with_replicas(with_constraint(spec, ""), 1), "shoal.canary", None), wait_s=330)
    for name in names:
        (task,) = serving(swarm, name)
        (own,) = [
            stored_set
            for stored_set in swarm.sets()
            if any((m.service, m.slot) == (name, task.slot) for m in stored_set.members)
        ]
        assert (own.node_id, own.transfer, own.blocked) == (task.node_id, None, "")
    for stored_set in swarm.sets():
        assert all(old.set_aside for old in stored_set.old_copies)
