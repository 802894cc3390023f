"""A service without a volume label may start anywhere. It is a fault for as long as another node has its data."""

import pytest
from msgspec.structs import replace

from manager.problems.rules import check_service
from manager.volumes import leftbehind
from tests.simulation.services import test_volume_identity
from tests.simulation.services.scenarios import spec_of
from tests.simulation.services.specs import LOCAL, with_constraint, with_image, with_label, with_replicas
from tests.simulation.services.test_volume_identity import PINNED
from tests.simulation.services.volumeworld import Volume

swarm = test_volume_identity.swarm
LEFT = "web.1 moved from host-n1 to host-n2 without its local volumes"


def problems(swarm, name):
    found = check_service(swarm.store.view(), swarm.service(name), swarm.clock.now_ns())
    return [problem for problem in found if problem.key.startswith("volume-left") and problem.severity == "fault"]


def faults(swarm, name="web"):
    return [problem.what for problem in problems(swarm, name)]


def hints(swarm):
    return " ".join(problem.hint for problem in problems(swarm, "web"))


def on(node, **more):
    return spec_of(**{"mount": LOCAL, "constraint": f"node.id=={node}"} | more)


def forget_tasks(swarm):
    for version in range(2, 9):
        swarm.update(with_image, f"v{version}")
    assert {task.node_id for task in swarm.tasks("web")} == {"n2"}


def moved(swarm):
    swarm.create(on("n1"))
    swarm.update(with_constraint, "node.id==n2")
    forget_tasks(swarm)
    assert faults(swarm) == [LEFT]


def test_left_volume_check_for_a_start_after_scaling_to_zero(swarm):
    swarm.create(on("n1"))
    swarm.update(with_replicas, 0)
    swarm.deploy(on("n2"))
    assert faults(swarm) == [LEFT]


@pytest.mark.parametrize("earlier_name", ["web", "db"])
def test_left_volume_check_for_a_start_after_the_removal_of_the_service(swarm, earlier_name):
    swarm.create(on("n1", name=earlier_name))
    swarm.run(swarm.control.remove_service(earlier_name))
    swarm.wait(15)
    swarm.create(on("n2"))
    assert faults(swarm) == [LEFT]


@pytest.mark.parametrize(("writes", "expected"), [([1], [LEFT]), ([], [])], ids=["with data", "empty"])
def test_left_volume_check_for_a_volume_that_no_service_has_used(swarm, writes, expected):
    swarm.disks["n1"].volumes["data"] = Volume(created_ns=-1, writes=writes)
    swarm.create(on("n2"))
    assert faults(swarm) == expected


@PINNED
@pytest.mark.parametrize("remedy", ["adopt", "remove"])
def test_a_service_that_is_created_again_with_a_label(swarm, labels, remedy):
    swarm.create(on("n1"))
    swarm.run(swarm.control.remove_service("web"))
    swarm.drain("n1")
    swarm.create(spec_of(labels, mount=LOCAL, constraint="node.id!=n3"))
    swarm.update_node("n1", availability="active")
    assert faults(swarm) == [LEFT]
    assert "shoal volume adopt web host-n1" in hints(swarm)
    if remedy == "adopt":
        swarm.request("restore", slot=1, node="n1", adopts=True)
    else:
        swarm.disks["n1"].remove("data")
    swarm.wait(60)
    assert (swarm.nodes(), faults(swarm)) == (["n1" if remedy == "adopt" else "n2"], [])


@PINNED
def test_a_label_and_a_constraint_choose_one_of_two_copies(swarm, labels):
    swarm.disks["n1"].volumes["data"] = Volume(created_ns=-2, writes=[1])
    swarm.disks["n2"].volumes["data"] = Volume(created_ns=-1, writes=[2])
    swarm.create(spec_of(labels, mount=LOCAL, constraint="node.id==n2"))
    assert faults(swarm) == []


def test_the_fault_outlasts_scaling_and_a_new_leader_while_that_node_is_down(swarm):
    moved(swarm)
    swarm.update(with_replicas, 0)
    swarm.update(with_replicas, 1)
    assert faults(swarm) == [LEFT]
    swarm.lose_node("n1", power=True)
    swarm.depose()
    swarm.elect()
    swarm.wait(30)
    assert faults(swarm) == [LEFT]


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_the_fault_ends_when_the_old_volume_is_removed(swarm, has_new_leader):
    moved(swarm)
    swarm.lose_node("n1")
    if has_new_leader:
        swarm.depose()
        swarm.elect()
    swarm.disks["n1"].remove("data")
    swarm.return_node("n1")
    swarm.wait(15)
    assert faults(swarm) == []


@pytest.mark.parametrize("value", ["stay", "prefer"])
def test_the_fault_ends_when_a_label_is_set(swarm, value):
    moved(swarm)
    swarm.update(with_label, "shoal.volumes", value)
    assert (faults(swarm), swarm.service("web").slots[1].left_volumes) == ([], {})


def test_a_task_that_returns_to_its_first_node_is_reported_as_moved_without_volumes(swarm):
    moved(swarm)
    swarm.update(with_replicas, 0)
    swarm.deploy(on("n1"))
    assert faults(swarm) == ["web.1 moved from host-n2 to host-n1 without its local volumes"]


def test_left_volume_check_for_a_start_while_the_node_with_the_data_is_down(swarm):
    swarm.create(on("n1"))
    swarm.update(with_replicas, 0)
    swarm.lose_node("n1", power=True)
    swarm.depose()
    swarm.elect()
    swarm.deploy(on("n2"))
    assert faults(swarm) == [LEFT]


def test_a_service_that_stays_with_the_old_volume_does_not_hide_the_fault(swarm):
    swarm.create(on("n1", name="dump", mount=replace(LOCAL, read_only=True)))
    moved(swarm)


def test_more_replicas_and_services_do_not_end_the_fault(swarm, monkeypatch):
    moved(swarm)
    monkeypatch.setattr(leftbehind, "WATCHED_MAX", 0)
    swarm.update(with_replicas, 2)
    assert faults(swarm) == [LEFT]


def test_a_new_volume_on_a_new_node_leaves_nothing_behind(swarm):
    swarm.create(on("n1"))
    swarm.deploy(on("n2", mount=replace(LOCAL, source="other")))
    assert faults(swarm) == []


def test_left_volume_check_for_replicas_with_volumes_of_their_own(swarm):
    swarm.create(on("n1", replicas=2, mount=replace(LOCAL, source="data{{.Task.Slot}}")))
    swarm.update(with_constraint, "node.id==n2", wait_s=60)
    assert faults(swarm) == [LEFT, LEFT.replace("web.1", "web.2")]


@pytest.mark.parametrize("replicas", [1, 0])
def test_the_volume_of_another_service_is_not_left_behind(swarm, replicas):
    swarm.create(on("n1", name="db"))
    swarm.update(with_replicas, replicas, name="db")
    swarm.create(on("n2"))
    assert (faults(swarm), faults(swarm, "db")) == ([], [])


def test_the_caches_of_other_replicas_are_not_left_behind(swarm):
    swarm.create(spec_of(mount=LOCAL, replicas=3))
    swarm.update(with_constraint, "node.id==n2", wait_s=60)
    assert faults(swarm) == []
    swarm.update(with_replicas, 1)
    forget_tasks(swarm)
    assert faults(swarm) == []
