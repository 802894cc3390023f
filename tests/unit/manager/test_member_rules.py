"""The pure rules for `shoal.volumes=replicated`. tests/simulation/system/test_replication.py has whole sequences."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import NodeState, TaskState
from api.types.swarm import GlobalService, ServiceMode, UpdateConfig
from base.clock import NS
from manager.controlapi.validate import service_spec
from manager.orchestrator.plan import plan_service
from manager.replication import backups, members
from tests.unit.manager import make

REPLICATED = {"shoal.volumes": "replicated"}


def make_service(replicas=3, labels=None, version=1, **options):
    template = replace(make.template(driver="local"), force_update=version)
    service = make.service(replicas, task=template, version=version, **options)
    return replace(service, spec=replace(service.spec, labels=REPLICATED | (labels or {})))


def plan_stops(service, nodes, *, starting=(), ignores_majority=False):
    """Returns the slots whose tasks of the first version are told to stop. Slot N is on the node nN."""
    tasks = [
        make.task(
            make_service(), slot, on=f"n{slot}", state=TaskState.STARTING if slot in starting else TaskState.RUNNING
        )
        for slot in (1, 2, 3)
    ]
    context = replace(make.context(service, *nodes), ignores_majority=ignores_majority)
    written = [task for group in plan_service(context, tasks).groups for task in group]
    old_ids = {task.id for task in tasks}
    return sorted(task.slot for task in written if task.id in old_ids and task.desired_state > TaskState.RUNNING)


def make_nodes(**availabilities):
    return [make.node(name, availability=availabilities.get(name, "active")) for name in ("n1", "n2", "n3")]


@pytest.mark.parametrize(("replicas", "expected"), [(0, 0), (1, 0), (2, 1), (3, 2), (4, 3), (5, 3)])
def test_the_number_of_members_that_must_keep_serving(replicas, expected):
    assert members.min_serving(make_service(replicas).spec) == expected


def test_an_update_of_all_members_at_once_stops_only_one():
    service = make_service(version=2, update=UpdateConfig(parallelism=0))
    assert len(plan_stops(service, make_nodes())) == 1
    assert plan_stops(service, make_nodes(), ignores_majority=True) == [1, 2, 3]


def test_an_update_stops_only_the_member_that_does_not_serve():
    service = make_service(version=2, update=UpdateConfig(parallelism=0))
    assert plan_stops(service, make_nodes(), starting=[2]) == [2]


def test_an_update_and_a_drain_share_the_budget():
    service = make_service(version=2)
    assert len(plan_stops(service, make_nodes(n3="drain"))) == 1


def test_a_drain_waits_for_the_majority_unless_the_label_allows_less():
    nodes = make_nodes(n3="drain")
    assert plan_stops(make_service(), nodes) == [3]
    assert plan_stops(make_service(), nodes, starting=[1]) == []
    assert plan_stops(make_service(labels={"shoal.min-available": "0"}), nodes, starting=[1]) == [3]


def test_a_member_on_a_node_that_is_down_is_not_said_to_be_replaced():
    service = make_service()
    tasks = [make.task(service, slot, on=f"n{slot}") for slot in (1, 2, 3)]
    context = make.context(service, make.node("n1"), make.node("n2"), make.node("n3", state=NodeState.DOWN))
    written = [task for group in plan_service(context, tasks).groups for task in group]
    (reason,) = (task.eviction.reason for task in written if task.eviction is not None)
    assert "the member waits" in reason


def test_a_member_on_a_node_that_is_down_does_not_count():
    service = make_service()
    tasks = [make.task(service, slot, on=f"n{slot}") for slot in (1, 2)]
    nodes = {"n1": make.node("n1"), "n2": make.node("n2")}
    assert members.has_majority(service, tasks, nodes, 100 * NS)
    assert not members.has_majority(service, tasks, nodes | {"n2": make.node("n2", state=NodeState.DOWN)}, 100 * NS)
    assert not members.has_majority(service, [tasks[0], replace(tasks[1], reconnected_at=99 * NS)], nodes, 100 * NS)


@pytest.mark.parametrize(("has_returned", "expected"), [(False, []), (True, [3])])
def test_a_drain_waits_while_another_host_is_shutting_down(has_returned, expected):
    first, *others = make_nodes(n3="drain")
    first = replace(first, away_until=make.context(make_service()).now + NS, has_returned=has_returned)
    assert plan_stops(make_service(), [first, *others]) == expected


@pytest.mark.parametrize(("seconds_back", "expected"), [(1, 0), (30, 1)])
def test_a_member_counts_only_once_its_returned_node_has_reported(seconds_back, expected):
    context = make.context(make_service(version=2), *make_nodes())
    tasks = [make.task(make_service(), slot, on=f"n{slot}") for slot in (1, 2, 3)]
    tasks[2] = replace(tasks[2], reconnected_at=context.now - seconds_back * NS)
    written = [task for group in plan_service(context, tasks).groups for task in group]
    assert sum(task.desired_state > TaskState.RUNNING for task in written) == expected


@pytest.mark.parametrize(("serving", "expected"), [([1, 2, 3], 2), ([3, 1], 1), ([], None)])
def test_the_same_member_is_backed_up_while_it_serves(serving, expected):
    slots = {number: SlotStatus(home=f"n{number}") for number in (1, 2, 3)}
    slots[2] = replace(slots[2], backup=BackupStatus(since=1, started_at=1))
    assert backups.choose_member(make_service(slots=slots), serving) == expected


@pytest.mark.parametrize(
    ("service", "error"),
    [
        (make_service(update=UpdateConfig(order="start-first")), "Use the order stop-first"),
        (make_service(labels={"shoal.share-volumes": "true"}), "each member has its own volume"),
        (make_service(mode=ServiceMode(global_=GlobalService())), "shoal.volumes=replicated"),
    ],
    ids=["start-first", "share", "global"],
)
def test_a_setting_that_contradicts_the_label_is_refused(service, error):
    with pytest.raises(InvalidArgument, match=error):
        service_spec(service.spec)
    assert service_spec(make_service().spec).labels == REPLICATED
