"""The members of a replicated service that start empty never outvote or replace the one that has the data."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict
from api.types.labelstate import SlotStatus
from api.types.objects import Node, Service
from api.types.volumeidentity import Claim, EmptyStart, Membership
from api.types.volumeorders import TransferRequest
from api.types.volumesets import Member, TransferKind, VolumeSet
from manager.data.homes import removal_order
from manager.data.volumesets import find_placement, recovery_commands
from manager.replication import membersets, scaling
from manager.replication.seeds import find_empty_start, with_seed
from manager.volumes.replicated import find_set_to_give_up, restores_all_members
from tests.unit.manager import make
from tests.unit.manager.test_site import view_of

ADOPT_3 = TransferRequest(kind=TransferKind.RESTORE, service="web", slot=3, node="n3", adopts=True)


def swarm(homes, serving, *more, slots=None, replicas=3):
    """`homes`: the node of each slot's volume. The swarm has only the nodes n1 and n3."""
    service = make.service(replicas, slots={slot: SlotStatus() for slot in (1, 2, 3)} | (slots or {}))
    service = replace(service, spec=replace(service.spec, labels={"shoal.volumes": "replicated"}))
    sets = [
        VolumeSet(id=f"v{slot}", members=[Member(service="web", slot=slot)], volumes=["data"], node_id=node)
        for slot, node in homes.items()
    ]
    tasks = [make.task(service, slot, on=homes[slot]) for slot in serving]
    return view_of(service, make.node("n1"), make.node("n3"), *sets, *tasks, *more)


@pytest.mark.parametrize("serving", [[3], []])
def test_the_only_survivor_need_not_serve(serving):
    assert find_set_to_give_up(swarm({1: "gone", 2: "gone", 3: "n3"}, serving), ADOPT_3).id == "v1"


@pytest.mark.parametrize("first", [{}, {1: "n1"}], ids=["without a node", "on a new node"])
def test_no_second_member_starts_empty_too_early(first):
    with pytest.raises(Conflict, match="Only 1 of the 2 other members serves"):
        find_set_to_give_up(swarm({2: "gone", 3: "n3"} | first, [3]), ADOPT_3)


def test_the_next_member_starts_empty_once_the_others_serve():
    assert find_set_to_give_up(swarm({1: "n1", 2: "gone", 3: "n3"}, [1, 3]), ADOPT_3).id == "v2"


@pytest.mark.parametrize(
    ("home", "serving", "is_restore"),
    [
        ("n2", [3], True),
        ("n2", [], True),
        pytest.param("n2", [1, 3], False, id="another member brings it up to date"),
        pytest.param("n3", [3], False, id="its own volume"),
        pytest.param("gone", [], False, id="its host has joined again"),
    ],
)
def test_the_adoption_of_another_nodes_volume_is_a_restore_unless_it_only_repairs(home, serving, is_restore):
    view = swarm({1: "n1", 3: home}, serving, make.node("n2"))
    assert restores_all_members(view, view.get(Service, "svc"), ADOPT_3) == is_restore


def with_outdated_third(first_home, third_home):
    view = swarm({1: first_home, 3: third_home}, [], make.node("n2"), replicas=0)
    sets = []
    for volume_set in view.all(VolumeSet):
        (owner,) = volume_set.members
        membership = Membership(group="g", owner=owner, left_at=5 * (owner.slot == 3), is_outdated=owner.slot == 3)
        sets.append(replace(volume_set, membership=membership))
    return view_of(*view.all(Service), *view.all(Node), *sets)


@pytest.mark.parametrize(("first_home", "is_restore"), [("n1", False), ("gone", True)])
def test_an_outdated_members_carried_volume_does_not_replace_a_stopped_current_one(first_home, is_restore):
    view = with_outdated_third(first_home, "n2")
    assert restores_all_members(view, view.get(Service, "svc"), ADOPT_3) == is_restore


def advice(view):
    return recovery_commands(view, view.get(VolumeSet, "v2"), "web")


def test_a_member_that_was_scaled_away_is_no_survivor():
    view = swarm({1: "gone", 2: "gone", 3: "gone", 4: "n3"}, [], slots={4: SlotStatus(removed_at=5)})
    assert find_set_to_give_up(view, replace(ADOPT_3, slot=4)) is None
    assert "No member has its data" in advice(view)


@pytest.mark.parametrize(("home", "expected"), [("n1", "web.1 on node"), ("gone", "No member has its data")])
def test_at_zero_replicas_only_the_last_members_are_survivors(home, expected):
    slots = {slot: SlotStatus(removed_at=9) for slot in (1, 2, 3)} | {4: SlotStatus(removed_at=5)}
    assert expected in advice(swarm({1: home, 2: "gone", 3: "gone", 4: "n3"}, [], slots=slots, replicas=0))


def test_the_advice_names_the_survivor_and_not_its_replacement():
    slots = {1: SlotStatus(home_since=9), 3: SlotStatus(home_since=5)}
    assert "--slot 3" in advice(swarm({1: "n1", 2: "gone", 3: "n3"}, [1, 3], slots=slots))


@pytest.mark.parametrize(("policy", "expected"), [("replicated", [3, 2, 1, 5, 4]), ("stay", [5, 4, 3, 2, 1])])
def test_scaling_down_removes_lost_members_first_but_no_other_replica_with_lost_data(policy, expected):
    slots = {
        1: SlotStatus(empty_start=EmptyStart(since=5)),
        2: SlotStatus(home="gone"),
        3: SlotStatus(home="n3", empty_start=EmptyStart(since=5)),
        4: SlotStatus(home="n4", empty_start=EmptyStart(since=5)),
        5: SlotStatus(home="n5"),
    }
    service = make.service(5, slots=slots)
    service = replace(service, spec=replace(service.spec, labels={"shoal.volumes": policy}))
    assert removal_order(service, slots, {"n3", "n4", "n5"}, running={4}) == expected


@pytest.mark.parametrize(
    ("set_id", "epoch", "expected"), [("earlier", 4, True), ("lost", 4, False), ("of the replacement", 5, False)]
)
def test_a_replacement_starts_only_on_its_last_copy_or_on_its_new_one(set_id, epoch, expected):
    assert EmptyStart(since=5, lost_set="lost").replaces(Claim(set_id=set_id, members=[], epoch=epoch)) is expected


def test_after_a_restore_the_tasks_of_the_other_members_start_empty():
    (service,) = swarm({}, []).all(Service)
    service = with_seed(service, 3, now=5)
    tasks = {slot: replace(make.task(service, slot), labels=service.spec.labels) for slot in (1, 2, 3)}
    starts = {slot: find_placement(view_of(service), task).task.empty_start for slot, task in tasks.items()}
    assert starts == {1: EmptyStart(since=5), 2: EmptyStart(since=5), 3: None}


def test_a_replacement_spares_the_volumes_of_all_other_members():
    view = swarm({2: "gone", 3: "n3"}, [3], slots={1: SlotStatus(empty_start=EmptyStart(since=5, lost_set="v1"))})
    (service,) = view.all(Service)
    assert find_empty_start(view, service, 1) == EmptyStart(since=5, lost_set="v1", other_sets=["v2", "v3"], group="v2")


@pytest.mark.parametrize(
    ("homes", "expected"), [({}, None), ({2: "gone"}, EmptyStart(since=0, other_sets=["v2"], group="v2"))]
)
def test_a_first_member_that_gets_its_node_late_spares_the_volumes_of_the_others(homes, expected):
    view = swarm(homes, [])
    (service,) = view.all(Service)
    assert find_empty_start(view, service, 1) == expected


@pytest.mark.parametrize(("replicas", "running", "kept"), [(1, {3}, [3]), (2, {2, 3}, [2, 1]), (1, set(), [1])])
def test_scaling_down_keeps_the_first_members_unless_none_of_them_runs(replicas, running, kept):
    slots = {slot: SlotStatus(home="n1") for slot in (1, 2, 3)}
    view = swarm(dict.fromkeys(slots, "n1"), [], slots=slots, replicas=replicas)
    (service,) = view.all(Service)
    assert scaling.removal_order(service, membersets.find(view, service), [3, 2, 1], running)[-replicas:] == kept
