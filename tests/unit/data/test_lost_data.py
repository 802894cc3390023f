"""Removing or renaming a service does not let it start without the data for which it has waited."""

import pytest

from api.types.objects import Node
from api.types.site import SiteRestore
from api.types.volumesets import Member, Membership, VolumeSet
from tests.unit.data.stacks import Swarm, at, copy, stack_of, texts


def assert_needs_data_or_flag(swarm, services, place, reason):
    (text,) = texts(swarm.admit(stack_of(services)).plan)
    assert reason in text
    assert not swarm.admit(stack_of(services), copy(place, "w2")).plan.refusals
    assert not swarm.admit(stack_of(services), allow_empty_volumes=[place]).plan.refusals


@pytest.mark.parametrize("name", ["db", "pg"])
def test_a_removed_service_does_not_return_empty_after_its_node_has_left(name):
    swarm = Swarm()
    swarm.deploy({"db": at("data")})
    swarm.remove("s_db")
    # While its node is in the swarm, a missing volume is one that the user has deleted.
    assert not swarm.admit(stack_of({name: at("data")})).plan.refusals
    swarm.delete(swarm.view.get(Node, "w1"))
    assert_needs_data_or_flag(swarm, {name: at("data")}, "data", "has left the swarm")


@pytest.mark.parametrize("source", ["data", "/srv/data"])
@pytest.mark.parametrize(("name", "is_removed"), [("db", True), ("pg", False)])
def test_a_service_does_not_start_empty_while_its_restore_is_unfinished(name, is_removed, source):
    swarm = Swarm()
    swarm.deploy({"db": at(source)})
    swarm.put(SiteRestore(snapshot="1", held=["s_db"]))
    assert not swarm.admit(stack_of({"db": at(source)})).plan.refusals
    if is_removed:
        swarm.remove("s_db")
    assert_needs_data_or_flag(swarm, {name: at(source)}, source, "shoal site restore")


def test_a_replicated_service_does_not_return_without_any_of_its_volumes():
    swarm, members = Swarm(), {"db": at("data", replicas=2, labels={"shoal.volumes": "replicated"})}
    swarm.deploy(members, homes=())  # the record of a removed service names no node for members that were lost
    swarm.remove("s_db")
    assert not swarm.admit(stack_of(members)).plan.refusals, "nothing was lost"
    swarm.deploy(members, homes=())
    owner = Member(service="s_db", slot=2)
    lost = VolumeSet(
        id="set", node_id="gone", volumes=["data"], members=[owner], membership=Membership(group="g", owner=owner)
    )
    swarm.put(lost)
    swarm.remove("s_db")
    swarm.delete(lost)
    assert texts(swarm.admit(stack_of(members)).plan), "all members start empty"
    assert_needs_data_or_flag(swarm, members, "data", "is on no node any more")
    assert not swarm.admit(stack_of(members), copy("data", "w1", empty=True)).plan.refusals
