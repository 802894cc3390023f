"""A member of a replicated service is its volume set, which records whether others have served without it."""

import pytest
from msgspec.structs import replace

from api.errors import Conflict
from api.types.labelstate import SlotStatus
from api.types.objects import NodeState
from api.types.overview import FAULT
from api.types.swarm import ContainerSpec, Mount, TaskSpec
from api.types.volumeidentity import Claim, EmptyStart, Member, Membership
from api.types.volumelocations import LOCATION_LABEL, DataLocation, location_id
from api.types.volumeorders import TransferRequest
from api.types.volumesets import OldCopyKind, TransferKind, VolumeSet
from manager.data.volumesets import find_set
from manager.replication import claims, membersets, memberships, scaling
from manager.replication.firstrecords import NEVER_SERVED
from manager.replication.seeds import awaits_report, explain_wait
from manager.volumes.problems import find_volume_problems
from manager.volumes.replicated import plan_fallback, separate_members
from tests.unit.manager import make
from tests.unit.manager.test_site import view_of

NOW = 10**18
NODES = [make.node(f"n{number}") for number in (1, 2, 3)]
ADOPT_1 = TransferRequest(kind=TransferKind.RESTORE, service="web", slot=1, node="n1", adopts=True)


def make_service(replicas=3, removed_at=(0, 0, 0), *, read_only=False):
    mount = Mount(source="data", target="/data", read_only=read_only)
    slots = {number: SlotStatus(home=f"n{number}", removed_at=time) for number, time in enumerate(removed_at, 1)}
    template = TaskSpec(container_spec=ContainerSpec(image="db", mounts=[mount]))
    service = make.service(replicas, task=template, slots=slots)
    return replace(service, spec=replace(service.spec, labels={"shoal.volumes": "replicated"}))


def make_sets(left_at=(0, 0, 0), name="web"):
    sets = []
    for number, time in enumerate(left_at, 1):
        owner = Member(service=name, slot=number)
        membership = Membership(group="g", owner=owner, left_at=time, is_outdated=bool(time), given_up_at=50)
        sets.append(
            VolumeSet(id=f"v{number}", members=[owner], volumes=["data"], node_id=f"n{number}", membership=membership)
        )
    return sets


def make_view(service, sets, serving=(), nodes=NODES):
    return view_of(service, *nodes, *sets, *(make.task(service, slot, on=f"n{slot}") for slot in serving))


def record(service, sets, serving=(), now=NOW):
    return memberships.record(make_view(service, sets, serving), [service], sets, now)


def outdated(sets):
    return {volume_set.membership.owner.slot for volume_set in sets if volume_set.membership.is_outdated}


def test_a_member_is_outdated_once_others_have_served_without_it():
    sets = record(make_service(), make_sets(), [2, 3])
    assert outdated(record(make_service(), sets, [2, 3], NOW + memberships.CERTAIN_NS)) == {1}


def test_members_that_fail_together_stay_current_and_the_last_one_returns_first():
    sets, service = record(make_service(), make_sets(), [3]), make_service(1, ())
    assert not outdated(sets)
    assert scaling.return_order(service, membersets.find(make_view(service, sets), service), ()) == [3, 1, 2]


@pytest.mark.parametrize(
    ("left_at", "serving", "expected"),
    [(5, [1, 3], {2}), (5, [1], {1, 2}), (5, [1, 2], set()), (NEVER_SERVED, [1, 2], {1, 2})],
)
def test_a_member_becomes_current_beside_a_current_one_or_in_a_majority_with_data(left_at, serving, expected):
    assert outdated(record(make_service(), make_sets((left_at, left_at, 0)), serving)) == expected


def test_an_outdated_member_waits_for_a_current_one():
    service, sets = make_service(), make_sets((5, 7, 0))
    task, nodes = make.task(service, 1), [*NODES[:2], make.node("n3", state=NodeState.DOWN)]
    reason = explain_wait(make_view(service, sets), service, task)
    assert reason == "waiting for the start of replica 3, which has the data"
    assert explain_wait(make_view(service, sets, [3], nodes), service, task).endswith("--slot 2")
    assert not explain_wait(make_view(service, sets, [3]), service, task)


@pytest.mark.parametrize(
    ("meanwhile", "labels", "down", "waits"),
    [
        (make_service(), {}, {"n3"}, False),
        (make_service(), {}, set(), True),
        (make_service(), {}, {"n2", "n3"}, True),
        (make_service(), {"shoal.min-available": "1"}, {"n3"}, True),
        (make_service(1, (5, 5, 0)), {}, {"n3"}, True),
    ],
    ids=["majority", "the last one can start", "no majority", "works alone", "scaled down"],
)
def test_a_majority_does_not_wait_for_the_host_of_a_minority(meanwhile, labels, down, waits):
    service, sets = make_service(), make_sets()
    for step, serving in enumerate([[2, 3], [2, 3], [3], [3]]):
        sets = record(service, sets, serving, NOW + step * memberships.CERTAIN_NS)
    sets = record(meanwhile, sets, [3], NOW + 4 * memberships.CERTAIN_NS)
    assert outdated(sets) == {1, 2}
    service = replace(service, spec=replace(service.spec, labels=service.spec.labels | labels))
    nodes = [make.node(node.id, state=NodeState.DOWN) if node.id in down else node for node in NODES]
    assert bool(explain_wait(make_view(service, sets, nodes=nodes), service, make.task(service, 1))) is waits


@pytest.mark.parametrize(("slot", "confirmed", "waits"), [(1, {"n1"}, True), (1, {"n3"}, False), (2, set(), False)])
def test_an_outdated_member_relies_only_on_a_task_that_its_node_has_confirmed(slot, confirmed, waits):
    service = make_service()
    view = make_view(service, make_sets((5, 0, 0)), [3])
    assert awaits_report(view, make.task(service, slot), lambda node_id: node_id in confirmed) is waits


@pytest.mark.parametrize(("read_only", "expected"), [(False, [3, 2, 1]), (True, [])])
def test_a_new_service_takes_its_slots_from_the_sets_that_it_writes_to(read_only, expected):
    service = make_service(1, (), read_only=read_only)
    view = make_view(service, make_sets((5, 7, 0), "earlier"))
    assert scaling.return_order(service, membersets.find(view, service), ()) == expected


def test_a_slot_never_joins_the_set_of_another_member():
    service, sets = make_service(), make_sets()
    assert find_set(make_view(service, sets), sets, service, 4, ["data"], home="n1") is None


def test_scaling_down_keeps_a_current_member_that_does_not_serve():
    service = make_service(1)
    sets = membersets.find(make_view(service, make_sets((5, 0, 5))), service)
    assert scaling.removal_order(service, sets, [3, 2, 1], running={1})[-1] == 2


@pytest.mark.parametrize(
    ("replicas", "removed_at", "expected"), [(3, (0, 0, 0), set()), (1, (5, 5, 0), {1, 2}), (0, (5, 9, 9), {1})]
)
def test_the_sets_of_release_0_7_0_get_one_group_and_change_in_nothing_else(replicas, removed_at, expected):
    service, stored = make_service(replicas, removed_at), [replace(one, membership=None) for one in make_sets()]
    sets = record(service, stored)
    assert outdated(sets) == expected
    assert {volume_set.membership.group for volume_set in sets} == {"v1"}
    assert [replace(volume_set, membership=None) for volume_set in sets] == stored
    assert record(service, sets) == sets


@pytest.mark.parametrize("is_recorded", [False, True])
@pytest.mark.parametrize(
    ("down", "removed", "expected"),
    [({"n1"}, set(), [1, 2, 3]), ({"n1", "n2"}, set(), [1, 2, 3]), (set(), {"n1"}, [2, 3, 1])],
    ids=["first host down", "two hosts down", "first node removed"],
)
def test_the_members_of_a_service_that_0_7_0_has_removed_return_by_number(down, removed, expected, is_recorded):
    """The service may have been scaled down before, so a member that can start now must not come first."""
    nodes = [make.node(node.id, state=NodeState.DOWN) if node.id in down else node for node in NODES]
    nodes = [node for node in nodes if node.id not in removed]
    service, sets = make_service(1, ()), [replace(one, membership=None, is_replicated=True) for one in make_sets()]
    if is_recorded:
        sets = record(service, sets)
    view = make_view(service, sets, nodes=nodes)
    assert scaling.return_order(service, membersets.find(view, service), ()) == expected
    # With all replicas, the others must still form a majority without the first.
    service = make_service()
    assert not explain_wait(make_view(service, sets, nodes=nodes), service, make.task(service, 3))
    assert not outdated(record(service, sets, [1]))
    assert not any(one.membership.is_age_unknown for one in record(service, sets, [1, 2, 3]))


def test_among_outdated_members_of_a_service_that_0_7_0_has_removed_one_that_can_start_comes_first():
    sets = record(make_service(1, ()), [replace(one, membership=None, is_replicated=True) for one in make_sets()])
    service, nodes = make_service(1, (0,)), [NODES[0], make.node("n2", state=NodeState.DOWN), NODES[2]]
    view = make_view(service, record(service, sets, [1]), nodes=nodes)
    assert scaling.return_order(service, membersets.find(view, service), [1]) == [3, 2]


def test_records_are_corrected_after_a_leader_of_release_0_7_0_has_kept_another_member():
    assert outdated(record(make_service(1, (0, 9, 9)), make_sets((5, 0, 0)), [1])) == {2, 3}


def test_the_adoption_of_an_outdated_member_keeps_the_newer_volumes_for_good():
    service, sets = make_service(), make_sets((5, 5, 0))
    assert plan_fallback(make_view(service, sets, [3]), ADOPT_1, NOW) is None
    plan = plan_fallback(make_view(service, sets), ADOPT_1, NOW)
    assert [(old.node_id, old.kind) for old in plan.volume_set.old_copies] == [("n3", OldCopyKind.REPLACED)]
    assert not plan.volume_set.membership.is_outdated
    assert [slot.home for slot in plan.service.slots.values()] == ["n1", "n2", ""]


def test_the_volume_of_a_sidecar_is_not_set_aside():
    service, (*sets, newest) = make_service(), make_sets((5, 5, 0))
    sidecar = replace(service, id="side", spec=replace(service.spec, name="side", labels={}))
    newest = replace(newest, members=[*newest.members, Member(service="side", slot=1)])
    with pytest.raises(Conflict, match="Run docker service rm side"):
        plan_fallback(view_of(service, sidecar, *NODES, *sets, newest), ADOPT_1, NOW)


@pytest.mark.parametrize(
    ("epoch", "lost_set", "expected"),
    [(40, "", None), (40, "v3", {3}), (60, "", set())],
    ids=["given up", "its last copy", "forgotten by the managers"],
)
def test_a_host_that_joins_again_brings_back_no_member_that_was_given_up(epoch, lost_set, expected):
    service, (*sets, lost) = make_service(), make_sets()
    slot = SlotStatus(empty_start=EmptyStart(since=50, lost_set=lost_set))
    view = make_view(replace(service, slots=service.slots | {3: slot}), sets)
    claim = Claim(set_id="v3", members=[Member(service="earlier", slot=3)], epoch=epoch, membership=lost.membership)
    admitted = claims.readmit(view, replace(lost, membership=None), claim)
    assert (admitted and outdated([admitted])) == expected


def test_members_that_share_a_volume_are_a_fault_until_one_is_scaled_away():
    service, (first, second, _) = make_service(), make_sets()
    shared = replace(first, members=[*first.members, *second.members])
    view = make_view(service, [shared], [1, 2])
    (problem,) = find_volume_problems(view, service, NOW)
    assert problem.severity == FAULT
    assert problem.what.startswith("Members 1 and 2 of web share volume data")
    assert separate_members(view, shared, NOW) is None
    stopped, separated = separate_members(make_view(make_service(0, (5, 5, 5)), [shared]), shared, NOW)
    assert separated == first
    assert (stopped.slots[2].home, stopped.slots[2].empty_start) == ("", EmptyStart(since=NOW))


@pytest.mark.parametrize("earlier_slot", [3, 4])
def test_only_one_member_of_a_renamed_service_finds_the_only_volume(earlier_slot):
    """The scheduler may place the members before any of them has joined the set."""
    location = DataLocation(id=location_id("", "data"), stack="", name="data", node_id="n1", shared=True)
    left = VolumeSet(id="v", members=[Member(service="old", slot=earlier_slot)], volumes=["data"], node_id="n1")
    service = make_service(4, ())
    service = replace(service, spec=replace(service.spec, labels=service.spec.labels | {LOCATION_LABEL: "data"}))
    view = view_of(service, *NODES, location, left)
    assert [slot for slot in (1, 2, 3, 4) if find_set(view, [left], service, slot, ["data"], "")] == [earlier_slot]
