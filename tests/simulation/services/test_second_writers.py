"""Plain commands may give data a second writer. That is a fault, and `shoal.exclusive` prevents it."""

import random
import re

import pytest
from msgspec.structs import replace

from api.errors import Conflict
from api.types.dataplan import DataRequest, DataService
from api.types.labels import ANONYMOUS_LABEL
from api.types.objects import Service
from api.types.overview import FAULT
from api.types.stacks import Result
from api.types.swarm import VolumeOptions
from api.types.volumelocations import LOCATION_LABEL
from api.types.volumesets import Phase
from manager import operations as ops
from manager.migrations.store import migrate
from manager.problems.rules import Observations, find_problems
from manager.stacks.mutations import handlers
from tests.simulation.services import test_volume_identity
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, STACK, with_image, with_replicas
from tests.simulation.services.test_locations import DIRECTORY, as_of_an_earlier_release, locate, reasons, with_label
from tests.simulation.services.test_volumes import BACKUP, MOVE, STANDBY, problems

swarm = test_volume_identity.swarm
IN_DIRECTORY = STACK | {LOCATION_LABEL: DIRECTORY.source}
EXCLUSIVE = {"shoal.exclusive": "true"}
ON_N1 = "node.id==n1"
NODES = ["n1", "n2", "n3"]
SEEDS = 4
NAMED_VOLUME = replace(LOCAL, source="own-{{.Task.Slot}}", target="/own")
OWN_VOLUME = replace(NAMED_VOLUME, volume_options=VolumeOptions(labels={ANONYMOUS_LABEL: "/own"}))
"""As `shoal deploy` makes one for each `VOLUME` of the image."""
NODE_VOLUME = replace(LOCAL, source="data-{{.Node.ID}}")


def reported(swarm, check="two-writers"):
    found = find_problems(swarm.store.view(), [], Observations("n1"), swarm.clock.now_ns())
    return [problem for problem in found if problem.key.startswith(f"{check}/")]


def faults(swarm):
    return [problem for problem in reported(swarm) if problem.severity == FAULT]


def record_deployment(swarm, *names):
    """As `shoal deploy` of a file that has these services as they are."""
    request = DataRequest(services=[DataService(spec=swarm.service(name).spec) for name in names])
    for operation in (
        ops.LockStack(stack="app", token="t", holder="me"),
        ops.BeginRevision(stack="app", token="t", data=request),
        ops.FinishRevision(stack="app", token="t", result=Result.SUCCEEDED),
        ops.UnlockStack(stack="app", token="t"),
    ):
        swarm.run(handlers(swarm.store)[type(operation)](operation))


def upgrade(swarm):
    """From a leader of release 0.4.0, which stores no records."""
    for service in swarm.store.view().all(Service):
        swarm.write(lambda batch, service=service: batch.put(replace(service, data=None)))
    swarm.run(migrate(swarm.store))


def with_mounts(spec, *mounts):
    container = replace(spec.task_template.container_spec, mounts=list(mounts))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def follow_hint(swarm, text):
    label = re.search(r"--label-add (\S+) web", text).group(1)
    swarm.update(with_label, label, wait_s=30)


def test_scaling_a_service_with_a_directory_is_a_warning_and_a_fault(swarm):
    locate(swarm, "n2", DIRECTORY.source, shared=True)
    swarm.create(spec_of(IN_DIRECTORY, mount=DIRECTORY))
    record_deployment(swarm, "web")
    swarm.update(with_replicas, 2)
    assert "write to the same files in /srv/app" in swarm.control.warnings(swarm.service("web").spec)[0]
    (fault,) = faults(swarm)
    assert fault.what == "Several replicas of web write to directory /srv/app on host-n2"
    follow_hint(swarm, fault.hint)
    assert (faults(swarm), swarm.control.warnings(swarm.service("web").spec)) == ([], [])


def test_replicas_that_scaling_puts_on_other_copies_of_a_volume_are_reported(swarm):
    locate(swarm, "n2", LOCAL.source, shared=False)
    swarm.create(spec_of(STACK | {LOCATION_LABEL: LOCAL.source, "shoal.volumes": "stay"}, mount=LOCAL))
    record_deployment(swarm, "web")
    assert not reported(swarm)
    swarm.update(with_replicas, 2)
    assert "a replica on another node starts empty" in swarm.control.warnings(swarm.service("web").spec)[0]
    assert "write to different copies" in reported(swarm)[0].what
    record_deployment(swarm, "web")
    assert reported(swarm), "a count in the file does not say that the data may be split"


def test_the_workers_of_a_web_application_share_its_directory(swarm):
    swarm.create(spec_of(STACK, mount=DIRECTORY, constraint=ON_N1))
    record_deployment(swarm, "web")
    swarm.update(with_replicas, 2)
    assert faults(swarm)
    swarm.update(with_replicas, 1)
    swarm.create(spec_of(STACK, name="site", mount=DIRECTORY, constraint=ON_N1))
    record_deployment(swarm, "web", "site")
    swarm.update(with_replicas, 2)
    assert [problem.severity for problem in reported(swarm)] == ["warning"], "only the label ends it"


def test_the_deployment_of_another_service_leaves_the_fault_open(swarm):
    swarm.create(spec_of(STACK, mount=LOCAL, constraint=ON_N1))
    swarm.create(spec_of(STACK, name="site"))
    record_deployment(swarm, "web", "site")
    swarm.update(with_replicas, 2)
    record_deployment(swarm, "site")
    assert faults(swarm)


def test_replicas_of_the_file_are_no_fault(swarm):
    locate(swarm, "n2", DIRECTORY.source, shared=True)
    swarm.create(spec_of(IN_DIRECTORY, mount=DIRECTORY, replicas=2))
    record_deployment(swarm, "web")
    swarm.update(with_replicas, 3)
    assert (swarm.nodes(), faults(swarm)) == (["n2"] * 3, [])


@pytest.mark.parametrize(
    ("labels", "mount"), [(IN_DIRECTORY, DIRECTORY), ({}, DIRECTORY), ({}, LOCAL), ({}, NODE_VOLUME)]
)
def test_an_exclusive_service_gets_no_second_writer_by_scaling(swarm, labels, mount):
    locate(swarm, "n1", DIRECTORY.source, shared=True)
    swarm.create(spec_of(labels | EXCLUSIVE, mount=mount, constraint="" if labels else ON_N1))
    swarm.update(with_replicas, 2)
    assert swarm.nodes() == ["n1"]
    follow_hint(swarm, reasons(swarm))
    assert swarm.nodes() == ["n1", "n1"]


def test_exclusive_replicas_that_share_a_directory_may_become_more(swarm):
    swarm.create(spec_of(EXCLUSIVE, mount=DIRECTORY, replicas=2, constraint=ON_N1))
    swarm.update(with_replicas, 3)
    assert swarm.nodes() == ["n1"] * 3


@pytest.mark.parametrize(("labels", "mount"), [(MOVE, LOCAL), (STACK, LOCAL), (STACK, DIRECTORY)])
def test_a_rename_that_leaves_the_old_service_is_a_fault(swarm, labels, mount):
    swarm.create(spec_of(labels, name="db", mount=mount, constraint=ON_N1), wait_s=30)
    swarm.create(spec_of(labels, mount=mount, constraint=ON_N1))
    (fault,) = faults(swarm)
    assert fault.what.startswith("db and web both write to ")
    assert "docker service rm db" in fault.hint
    swarm.run(swarm.control.remove_service("db"))
    assert not faults(swarm)


def test_services_of_one_file_share_without_a_problem(swarm):
    for name in ("db", "dump"):
        swarm.run(swarm.control.create_service(spec_of(STACK, name=name, mount=LOCAL, constraint=ON_N1), command="a"))
        swarm.wait(30)
    assert not reported(swarm)
    swarm.run(swarm.control.create_service(spec_of(STACK, mount=LOCAL, constraint=ON_N1), command="b"))
    swarm.wait(30)
    assert faults(swarm)
    record_deployment(swarm, "db", "dump", "web")
    assert not reported(swarm)


def test_two_stacks_on_unguarded_data_get_a_warning_that_removes_no_service(swarm):
    for name in ("db", "web"):
        swarm.create(spec_of({"com.docker.stack.namespace": name}, name=name, mount=DIRECTORY, constraint=ON_N1))
    (problem,) = reported(swarm)
    assert problem.severity != FAULT
    assert "docker service rm" not in problem.hint
    upgrade(swarm)
    assert not reported(swarm)


@pytest.mark.parametrize("labels", [MOVE, STACK], ids=["guarded", "one stack"])
def test_the_upgrade_restarts_nothing_and_keeps_only_the_fault_about_a_second_server(swarm, labels):
    for name, sleep_s in (("db", 0), ("dump", 9999), ("web", 0)):
        swarm.create(spec_of(labels, name=name, mount=LOCAL, constraint=ON_N1, sleep_s=sleep_s), wait_s=30)
    before = swarm.running("db") + swarm.running("dump") + swarm.running()
    upgrade(swarm)
    swarm.wait(30)
    assert [problem.what.partition(" both")[0] for problem in reported(swarm)] == ["db and web"]
    assert swarm.running("db") + swarm.running("dump") + swarm.running() == before


@pytest.mark.parametrize(
    ("labels", "mount"),
    [(MOVE | EXCLUSIVE, LOCAL), (EXCLUSIVE, LOCAL), (EXCLUSIVE, NODE_VOLUME)],
    ids=["move", "plain", "named after the node"],
)
def test_a_renamed_exclusive_service_waits_until_the_old_one_is_removed(swarm, labels, mount):
    swarm.create(spec_of(labels, name="db", mount=mount, constraint=ON_N1), wait_s=30)
    swarm.create(spec_of(labels, mount=mount, constraint=ON_N1), wait_s=30)
    assert swarm.nodes() == []
    assert "docker service rm db" in reasons(swarm)
    swarm.run(swarm.control.remove_service("db"))
    swarm.wait(60)
    assert swarm.nodes() == ["n1"]


def without_slots(swarm, name):
    """As release 0.3.1 stores a service that has only a directory. Its tasks show the rest."""
    service = swarm.service(name)
    swarm.write(lambda batch: batch.put(replace(service, slots={}, data=None)))
    swarm.run(migrate(swarm.store))
    swarm.wait(10)


@pytest.mark.parametrize("mount", [LOCAL, DIRECTORY], ids=["volume", "directory"])
@pytest.mark.parametrize(("is_from_earlier_release", "nodes"), [(True, ["n1"]), (False, [])])
def test_exclusive_services_that_an_earlier_release_ran_together_return_after_scaling(
    swarm, mount, is_from_earlier_release, nodes
):
    for name, sleep_s in (("db", 0), ("web", 9999)):
        swarm.create(spec_of(name=name, mount=mount, constraint=ON_N1, sleep_s=sleep_s), wait_s=30)
    for name in ("db", "web"):
        swarm.update(with_label, "shoal.exclusive=true", name=name, wait_s=60)
    if is_from_earlier_release:
        upgrade(swarm)
    swarm.update(with_replicas, 0, wait_s=60)
    swarm.update(with_replicas, 1, wait_s=60)
    assert swarm.nodes() == nodes


def test_exclusive_replicas_that_shared_a_directory_return_after_scaling(swarm):
    swarm.create(spec_of(EXCLUSIVE, mount=DIRECTORY, replicas=2, constraint=ON_N1))
    swarm.update(with_replicas, 1, wait_s=60)
    swarm.update(with_replicas, 2, wait_s=60)
    assert swarm.nodes() == ["n1"] * 2


@pytest.mark.parametrize("mount", [DIRECTORY, LOCAL], ids=["directory", "volume"])
@pytest.mark.parametrize("is_from_earlier_release", [False, True])
def test_an_exclusive_replica_does_not_join_one_that_has_come_to_its_node_since(swarm, mount, is_from_earlier_release):
    swarm.update_node("n3", availability="drain")
    swarm.create(spec_of(EXCLUSIVE, mount=mount, replicas=2), wait_s=30)
    assert sorted(swarm.nodes()) == ["n1", "n2"]
    if is_from_earlier_release:
        make_old = as_of_an_earlier_release if mount is LOCAL else without_slots
        make_old(swarm, "web")
    swarm.update(with_replicas, 1, wait_s=60)
    swarm.update_node(swarm.nodes()[0], availability="drain")
    swarm.wait(120)
    swarm.update(with_replicas, 2, wait_s=60)
    assert len(swarm.nodes()) == 1


def ordinary_command(swarm, rng):
    """Scales, updates, drains, activates, or crashes a task. The next command may come before this one takes effect."""
    kind = rng.choice(["scale", "scale", "update", "drain", "activate", "crash"])
    if kind == "scale":
        swarm.update(with_replicas, rng.randrange(4), wait_s=0)
    elif kind == "update":
        swarm.update(with_image, f"v{rng.randrange(3)}", wait_s=0)
    elif kind != "crash":
        swarm.update_node(rng.choice(NODES), availability="drain" if kind == "drain" else "active")
    elif swarm.running():
        swarm.crash(rng.choice(swarm.running()))
    swarm.wait(rng.choice([0.1, 5, 60]))


EXCLUSIVE_DATA = pytest.mark.parametrize(
    ("labels", "mounts"),
    [
        pytest.param({}, [DIRECTORY], id="directory"),
        pytest.param({}, [LOCAL], id="volume"),
        pytest.param({"shoal.volumes": "prefer"}, [LOCAL], id="prefer"),
        pytest.param({"shoal.volumes": "stay"}, [LOCAL], id="stay"),
        # `shoal deploy` turns each anonymous volume into a volume per replica.
        pytest.param({"shoal.volumes": "prefer"}, [LOCAL, OWN_VOLUME], id="prefer, with a volume per replica"),
        pytest.param({"shoal.volumes": "stay"}, [DIRECTORY, OWN_VOLUME], id="stay, with a volume per replica"),
    ],
)


@EXCLUSIVE_DATA
@pytest.mark.parametrize("seed", range(SEEDS))
def test_exclusive_replicas_that_began_apart_never_share_a_node(swarm, labels, mounts, seed):
    rng = random.Random(seed)
    swarm.create(with_mounts(spec_of(EXCLUSIVE | labels, replicas=rng.choice([1, 2, 3])), *mounts), wait_s=30)
    for _ in range(30):
        ordinary_command(swarm, rng)
        assert len(set(swarm.nodes())) == len(swarm.nodes())
    for node in NODES:
        swarm.update_node(node, availability="active")
    swarm.update(with_replicas, 3, wait_s=300)
    # Two replicas that must stay with their volumes may have got the same home, one after the other.
    must_wait = labels.get("shoal.volumes") == "stay" and "allows no second writer" in reasons(swarm)
    assert sorted(swarm.nodes()) == NODES or (swarm.nodes() and must_wait)


@EXCLUSIVE_DATA
@pytest.mark.parametrize("seed", range(SEEDS))
def test_exclusive_replicas_that_began_together_all_return(swarm, labels, mounts, seed):
    rng = random.Random(seed)
    swarm.drain("n2", "n3")
    swarm.create(with_mounts(spec_of(EXCLUSIVE | labels, replicas=3), *mounts), wait_s=30)
    for _ in range(15):
        ordinary_command(swarm, rng)
    swarm.update_node("n1", availability="active")
    swarm.drain("n2", "n3")
    swarm.update(with_replicas, 3, wait_s=300)
    assert swarm.nodes() == ["n1"] * 3


@pytest.mark.parametrize("mount", [DIRECTORY, LOCAL], ids=["directory", "volume"])
def test_a_drain_does_not_return_an_exclusive_replica_to_a_node_that_another_one_has_now(swarm, mount):
    swarm.create(spec_of(EXCLUSIVE, mount=mount, replicas=2), wait_s=30)
    first, second = swarm.nodes()
    (third,) = set(NODES) - {first, second}
    swarm.drain(first, wait_s=90)
    swarm.update_node(first, availability="active")
    swarm.drain(second, wait_s=90)
    swarm.drain(third, wait_s=90)
    assert swarm.nodes() == [first]


@pytest.mark.parametrize("mount", [DIRECTORY, LOCAL], ids=["directory", "volume"])
@pytest.mark.parametrize(("replicas_then", "running"), [(2, 2), (1, 1)])
def test_the_exclusive_label_keeps_only_the_sharing_that_it_finds(swarm, mount, replicas_then, running):
    swarm.create(spec_of(mount=mount, replicas=2, constraint=ON_N1), wait_s=30)
    swarm.update(with_replicas, replicas_then, wait_s=60)
    swarm.update(with_label, "shoal.exclusive=true", wait_s=120)
    swarm.update(with_replicas, 2, wait_s=60)
    assert swarm.nodes() == ["n1"] * running


@pytest.mark.parametrize("labels", [{}, EXCLUSIVE | {"shoal.share-volumes": "true"}], ids=["plain", "shared"])
def test_one_update_removes_a_second_writer_and_prevents_the_next(swarm, labels):
    swarm.create(spec_of(labels, mount=LOCAL, constraint=ON_N1), wait_s=30)
    swarm.update(with_replicas, 2, wait_s=60)
    swarm.update(lambda spec: replace(with_replicas(spec, 1), labels=EXCLUSIVE), wait_s=120)
    swarm.update(with_replicas, 2, wait_s=60)
    assert swarm.nodes() == ["n1"]


def test_one_update_adds_the_label_and_leaves_two_replicas_that_share(swarm):
    swarm.create(spec_of(mount=LOCAL, replicas=3, constraint=ON_N1), wait_s=30)
    swarm.update(lambda spec: replace(with_replicas(spec, 2), labels=EXCLUSIVE), wait_s=200)
    assert swarm.nodes() == ["n1"] * 2


@pytest.mark.parametrize("policy", ["stay", "move"])
def test_a_volume_per_replica_does_not_allow_a_second_writer_in_a_directory(swarm, policy):
    spec = spec_of(EXCLUSIVE | {"shoal.volumes": policy}, constraint=ON_N1)
    swarm.create(with_mounts(spec, DIRECTORY, OWN_VOLUME), wait_s=30)
    swarm.update(with_replicas, 2, wait_s=30)
    swarm.crash(swarm.running()[0])
    swarm.wait(90)
    # The waiting replica must not take the node, because its own volume is empty.
    assert [task.slot for task in swarm.running()] == [1]


def test_an_update_that_changes_the_target_does_not_start_a_waiting_exclusive_replica(swarm):
    swarm.create(spec_of(EXCLUSIVE, mount=LOCAL, constraint=ON_N1), wait_s=30)
    swarm.update(with_replicas, 2, wait_s=30)
    swarm.update(with_mounts, replace(LOCAL, target="/other"), wait_s=120)
    assert swarm.nodes() == ["n1"]


def test_a_volume_does_not_move_to_a_node_where_its_exclusive_replica_cannot_start(swarm):
    swarm.drain("n3")
    swarm.create(with_mounts(spec_of(EXCLUSIVE | MOVE, replicas=2), DIRECTORY, OWN_VOLUME), wait_s=60)
    swarm.drain("n1", wait_s=400)
    assert sorted(volume_set.node_id for volume_set in swarm.sets()) == ["n1", "n2"]
    assert sorted(swarm.nodes()) == ["n1", "n2"]
    assert "writes to directory /srv/app there" in problems(swarm)
    swarm.update_node("n3", availability="active")
    swarm.wait(400)
    assert sorted(swarm.nodes()) == ["n2", "n3"]


def test_exclusive_replicas_on_one_node_keep_running_when_they_get_a_directory(swarm):
    swarm.create(spec_of(EXCLUSIVE, mount=OWN_VOLUME, replicas=2, constraint=ON_N1), wait_s=30)
    swarm.update(with_mounts, OWN_VOLUME, DIRECTORY, wait_s=200)
    assert swarm.nodes() == ["n1"] * 2


def nodes_by_slot(swarm):
    return {task.slot: task.node_id for task in swarm.running()}


@pytest.mark.parametrize("mounts", [[LOCAL], [DIRECTORY, OWN_VOLUME]], ids=["volume", "directory"])
def test_a_displaced_exclusive_replica_does_not_take_the_home_of_one_that_restarts(swarm, mounts):
    swarm.drain("n3")
    swarm.create(with_mounts(spec_of(EXCLUSIVE | {"shoal.volumes": "prefer"}, replicas=2), *mounts), wait_s=40)
    homes = nodes_by_slot(swarm)
    swarm.drain(homes[1], wait_s=40)
    swarm.crash(swarm.running()[0])
    swarm.wait(40)
    assert nodes_by_slot(swarm) == {2: homes[2]}
    swarm.update_node(homes[1], availability="active")
    swarm.wait(60)
    assert nodes_by_slot(swarm) == homes


@pytest.mark.parametrize(
    ("labels", "mounts"),
    [({}, [LOCAL]), (EXCLUSIVE, [LOCAL]), (EXCLUSIVE, [DIRECTORY, OWN_VOLUME])],
    ids=["volume", "exclusive volume", "exclusive directory"],
)
def test_a_new_replica_does_not_take_the_target_of_a_move_in_its_final_pass(swarm, labels, mounts):
    swarm.drain("n3")
    swarm.create(with_mounts(spec_of(labels | MOVE), *mounts), wait_s=40)
    (source,) = swarm.nodes()
    swarm.request("move")
    while (transfer := swarm.sets()[0].transfer).phase is Phase.COPYING:
        swarm.wait(0.1)
    swarm.update(with_replicas, 2, wait_s=200)
    assert nodes_by_slot(swarm) == {1: transfer.target, 2: source}


def test_exclusive_replicas_start_after_their_volumes_have_changed_places(swarm):
    swarm.create(with_mounts(spec_of(EXCLUSIVE | MOVE, replicas=2), DIRECTORY, OWN_VOLUME), wait_s=40)
    homes = nodes_by_slot(swarm)
    swarm.update(with_replicas, 0, wait_s=40)
    for slot, node in [(1, homes[2]), (2, homes[1])]:
        swarm.request("move", slot=slot, node=node)
        swarm.wait(120)
    swarm.update(with_replicas, 2, wait_s=60)
    assert nodes_by_slot(swarm) == {1: homes[2], 2: homes[1]}


def test_standby_copies_avoid_the_nodes_of_other_exclusive_replicas(swarm):
    swarm.create(with_mounts(spec_of(EXCLUSIVE | STANDBY, replicas=2), DIRECTORY, OWN_VOLUME), wait_s=200)
    (free,) = set(NODES) - set(swarm.nodes())
    assert [volume_set.standby.node_id for volume_set in swarm.sets()] == [free] * 2


def test_a_restore_during_a_rename_suggests_removing_the_old_service_first(swarm):
    swarm.create(spec_of(EXCLUSIVE | MOVE, name="db", mount=LOCAL, constraint=ON_N1), wait_s=30)
    swarm.create(spec_of(EXCLUSIVE | MOVE, mount=LOCAL, constraint=ON_N1), wait_s=30)
    swarm.disks["n1"].volumes["restored"] = swarm.disks["n1"].volumes["data"].copy(0)
    with pytest.raises(Conflict, match=r"no second writer\. After a rename, run docker service rm db"):
        swarm.request("restore", service="db", slot=1, node="n1", restored={"data": "restored"})


def test_a_failover_to_the_node_of_another_exclusive_replica_names_what_helps(swarm):
    swarm.create(with_mounts(spec_of(EXCLUSIVE | STANDBY, replicas=3), DIRECTORY, OWN_VOLUME), wait_s=200)
    swarm.lose_node(nodes_by_slot(swarm)[1], power=True)
    with pytest.raises(Conflict, match="allows no second writer") as refusal:
        swarm.request("failover", slot=1)
    follow_hint(swarm, str(refusal.value))
    swarm.request("failover", slot=1)
    swarm.wait(120)
    assert len(swarm.nodes()) == 3


@pytest.mark.parametrize("name", ["web", "db"], ids=["created again", "renamed"])
def test_exclusive_replicas_that_share_a_volume_all_start_in_a_new_service(swarm, name):
    spec = spec_of(EXCLUSIVE | MOVE, mount=LOCAL, replicas=2, constraint=ON_N1)
    swarm.create(replace(spec, name=name), wait_s=30)
    swarm.run(swarm.control.remove_service(name))
    swarm.wait(60)
    swarm.create(spec, wait_s=60)
    assert swarm.nodes() == ["n1"] * 2


def test_exclusive_replicas_of_an_earlier_release_that_take_turns_on_a_node_do_not_share_it(swarm):
    swarm.drain("n3")
    swarm.create(spec_of(EXCLUSIVE, mount=LOCAL, replicas=2), wait_s=30)
    as_of_an_earlier_release(swarm)
    swarm.update(with_replicas, 0, wait_s=30)
    swarm.update_node("n3", availability="active")
    swarm.drain("n1", "n2")
    swarm.update(with_replicas, 2, wait_s=60)
    swarm.crash(swarm.running()[0])
    swarm.wait(90)
    assert swarm.nodes() == ["n3"]
    follow_hint(swarm, reasons(swarm))
    assert swarm.nodes() == ["n3"] * 2


def test_an_exclusive_service_of_an_earlier_release_does_not_join_its_successor(swarm):
    swarm.create(spec_of(EXCLUSIVE, mount=LOCAL, constraint=ON_N1), wait_s=30)
    as_of_an_earlier_release(swarm)
    swarm.update(with_replicas, 0, wait_s=60)
    swarm.create(spec_of(EXCLUSIVE, name="db", mount=LOCAL, constraint=ON_N1), wait_s=30)
    swarm.update(with_replicas, 1, wait_s=60)
    assert swarm.nodes() == []


def test_exclusive_replicas_with_a_volume_each_move_and_fail_over_beside_a_log_directory(swarm):
    swarm.create(with_mounts(spec_of(EXCLUSIVE | STANDBY, replicas=3), DIRECTORY, NAMED_VOLUME), wait_s=200)
    homes = nodes_by_slot(swarm)
    swarm.request("move", slot=2, node=homes[3])
    swarm.wait(200)
    swarm.lose_node(homes[1], power=True)
    swarm.request("failover", slot=1)
    swarm.wait(120)
    assert (len(swarm.nodes()), reported(swarm)) == (3, [])


def test_a_standby_copy_that_no_failover_may_use_is_a_problem(swarm):
    swarm.create(with_mounts(spec_of(EXCLUSIVE | STANDBY, replicas=3), DIRECTORY, OWN_VOLUME), wait_s=200)
    assert "A failover could not use the standby copy of own-1" in problems(swarm)
    swarm.update(with_label, "shoal.share-volumes=true", wait_s=30)
    assert not problems(swarm)


def test_a_failover_without_a_standby_copy_suggests_a_restore(swarm):
    swarm.create(spec_of(MOVE, mount=replace(LOCAL, source="other"), name="side"), wait_s=30)
    swarm.create(spec_of(BACKUP, mount=LOCAL), wait_s=30)
    with pytest.raises(Conflict, match=f"needs no failover: its data is on node host-{swarm.nodes('side')[0]}"):
        swarm.request("failover", service="side")
    swarm.lose_node(swarm.nodes()[0], power=True)
    with pytest.raises(Conflict, match="Run shoal volume restore --replace web"):
        swarm.request("failover")


def test_a_restore_onto_the_volume_of_another_replica_names_a_command_that_works(swarm):
    swarm.create(spec_of(MOVE, mount=LOCAL), wait_s=30)
    (home,) = swarm.nodes()
    swarm.update(with_replicas, 2, wait_s=30)
    swarm.update(with_replicas, 1, wait_s=30)
    swarm.disks[home].volumes["restored"] = swarm.disks[home].volumes["data"].copy(0)
    with pytest.raises(Conflict, match=f"shoal volume adopt web host-{home} --slot 1 --copy COPY"):
        swarm.request("restore", slot=2, node=home, restored={"data": "restored"})
    swarm.request("restore", slot=1, node=home, restored={"data": "restored"}, adopts=True)
    swarm.wait(30)
    assert swarm.nodes() == [home]
    assert [outcome.error for volume_set in swarm.sets() for outcome in volume_set.outcomes] == [""]


def test_the_old_copy_of_a_move_is_not_called_newer_after_a_failover(swarm):
    swarm.create(spec_of(STANDBY, mount=LOCAL), wait_s=30)
    (first,) = swarm.nodes()
    swarm.update_node(first, availability="drain")
    swarm.wait(120)
    swarm.request("failover", force=True)
    swarm.wait(60)
    found = problems(swarm)
    assert re.search(rf"Node host-{first} keeps data\.old-\w+, the old copy of a move", found)
    assert found.count("may have writes that the current copy lacks") == 1


def with_own_volume(name, labels):
    spec = spec_of(labels, name=name, constraint=ON_N1)
    return with_mounts(spec, DIRECTORY, replace(NAMED_VOLUME, source=f"{name}-data"))


def test_two_servers_with_their_own_data_may_share_a_directory(swarm):
    swarm.create(with_own_volume("db", EXCLUSIVE), wait_s=30)
    swarm.create(with_own_volume("web", EXCLUSIVE), wait_s=60)
    assert swarm.nodes() == swarm.nodes("db")
    assert not faults(swarm)
