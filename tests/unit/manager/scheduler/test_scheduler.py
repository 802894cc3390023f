"""Placement: filters with their words, spread, groups, reservations."""

from collections import Counter

import msgspec
import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.specs import constraints
from api.types.objects import EngineDescription, Node, NodeDescription, NodeState, NodeStatus, Task, TaskState
from api.types.swarm import Driver, Placement, PlacementPreference, Platform, SpreadOver
from base.clock import NS
from manager.scheduler.decide import Decision, decide
from tests.unit.manager import make


def pending(count: int, **arguments: object) -> list[Task]:
    service = make.service(task=make.template(**arguments))  # type: ignore[arg-type]
    return [make.task(service, slot, state=TaskState.PENDING, on="") for slot in range(1, count + 1)]


def test_equal_tasks_spread_evenly() -> None:
    nodes = [make.node(f"n{number}") for number in range(5)]
    placed = Counter(decision.node_id for decision in decide(pending(12), nodes, []))
    assert sorted(placed.values()) == [2, 2, 2, 3, 3]


def test_a_node_where_the_service_fails_repeatedly_comes_last() -> None:
    service = make.service()
    failed = [make.task(service, 1, state=TaskState.FAILED, on="n1", at=100) for _ in range(3)]
    busy = [make.task(service, slot, on="n2") for slot in (2, 3)]
    nodes = [make.node("n1"), make.node("n2")]

    def placed_on(failures: list[Task], now: int) -> str:
        (decision,) = decide(
            [make.task(service, 1, state=TaskState.PENDING, on="")], nodes, [*failures, *busy], now * NS
        )
        return decision.node_id

    assert placed_on(failed, 101) == "n2"
    assert placed_on(failed[:2], 101) == "n1", "not after a failure or two"
    assert placed_on(failed, 500) == "n1", "and not for ever"
    other = [make.task(make.service(version=2), 1, state=TaskState.FAILED, on="n1", at=100) for _ in range(3)]
    assert placed_on(other, 101) == "n1", "another version of the service is another matter"


@pytest.mark.parametrize(("driver", "ran_s", "node"), [("local", 12, "n1"), ("local", 2, "n2"), ("", 12, "n2")])
def test_crashes_of_a_program_that_had_worked_do_not_move_it_away_from_its_volume(driver, ran_s, node) -> None:
    service = make.service(task=make.template(driver=driver))
    failed = [make.task(service, 1, state=TaskState.FAILED, on="n1", at=100) for _ in range(3)]
    failed = [replace(task, status=replace(task.status, ran_at=(100 - ran_s) * NS)) for task in failed]
    waiting = [make.task(service, 1, state=TaskState.PENDING, on="")]
    assert decide(waiting, [make.node("n1"), make.node("n2")], failed, 101 * NS)[0].node_id == node


def test_a_node_with_a_full_disk_comes_last_at_once() -> None:
    service = make.service()
    failed = make.task(service, 1, state=TaskState.REJECTED, on="n1", at=100)
    status = replace(failed.status, err="no space left on /var/lib/shoal (0 of 40 GB free, see docker system df)")
    waiting = [make.task(service, 1, state=TaskState.PENDING, on="")]
    busy = [make.task(service, slot, on="n2") for slot in (2, 3)]
    nodes = [make.node("n1"), make.node("n2")]
    assert decide(waiting, nodes, [replace(failed, status=status), *busy], 101 * NS)[0].node_id == "n2"


def test_only_a_successor_that_no_other_node_takes_goes_to_a_full_disk() -> None:
    full = make.node("n1")
    full = replace(full, description=replace(full.description, disk_full=True))
    task = make.task(make.service(), 1, state=TaskState.PENDING, on="")
    assert decide([task], [full], [])[0].reason == "no suitable node (no space left on 1 node)"
    assert decide([task], [full], [], successors={task.id})[0].node_id == "n1"
    assert decide([task], [full, make.node("n2")], [], successors={task.id})[0].node_id == "n2"


def test_a_node_with_fewer_tasks_of_the_service_comes_first() -> None:
    service = make.service()
    other = make.service()
    other = type(other)(id="other", spec=other.spec)
    placed = [make.task(service, 1, on="n1"), *[make.task(other, slot, on="n2") for slot in range(1, 5)]]
    waiting = [make.task(service, 2, state=TaskState.PENDING, on="")]
    assert decide(waiting, [make.node("n1"), make.node("n2")], placed)[0].node_id == "n2"


def test_ended_and_unwanted_tasks_do_not_count() -> None:
    service = make.service()
    over = [
        make.task(service, 1, on="n1", state=TaskState.FAILED),
        make.task(service, 2, on="n1", desired=TaskState.SHUTDOWN),
    ]
    running = [make.task(service, 3, on="n2")]
    waiting = [make.task(service, 4, state=TaskState.PENDING, on="")]
    assert decide(waiting, [make.node("n1"), make.node("n2")], over + running)[0].node_id == "n1"


@pytest.mark.parametrize(
    ("nodes", "arguments", "reason"),
    [
        ([], {}, "no suitable node"),
        ([make.node("a", state=NodeState.DOWN)], {}, "no suitable node (1 node not available for new tasks)"),
        ([make.node("a", availability="pause"), make.node("b", availability="drain")], {},
         "no suitable node (2 nodes not available for new tasks)"),
        ([make.node("a", memory=100), make.node("b", state=NodeState.UNKNOWN)], {"memory": 200},
         "no suitable node (1 node not available for new tasks; insufficient resources on 1 node)"),
        ([make.node("a"), make.node("b")], {"constraints": ["node.role == manager"]},
         "no suitable node (scheduling constraints not satisfied on 2 nodes)"),
        ([make.node("a", availability="drain"), make.node("b"), make.node("c")], {"constraints": ["node.id == a"]},
         "no suitable node (scheduling constraints not satisfied on 2 nodes; 1 node not available for new tasks)"),
    ],
)  # fmt: skip
def test_the_pending_reason_counts_nodes_by_failed_filter(nodes: list, arguments: dict, reason: str) -> None:  # type: ignore[type-arg]
    decision = decide(pending(1, **arguments), nodes, [])[0]
    assert (decision.node_id, decision.reason) == ("", reason)


def test_a_task_of_a_global_service_waits_for_what_its_own_node_lacks() -> None:
    service = make.service(task=make.template(memory=200))
    waits = make.task(service, state=TaskState.PENDING, on="a")
    decision = decide([waits], [make.node("a", memory=100), make.node("b", memory=300)], [])[0]
    assert (decision.node_id, decision.reason) == ("", "insufficient resources on 1 node")


@pytest.mark.promise("1.30/services.create.body.TaskTemplate.Placement.Platforms")
def test_an_image_goes_where_it_can_run() -> None:
    amd, arm = (make.node(name) for name in ("amd", "arm"))
    arm = msgspec.structs.replace(arm, description=msgspec.structs.replace(arm.description, architecture="aarch64"))
    template = make.template()

    def placed(*platforms: Platform) -> Decision:
        placement = Placement(platforms=list(platforms))
        service = make.service(task=msgspec.structs.replace(template, placement=placement))
        return decide([make.task(service, 1, state=TaskState.PENDING, on="")], [amd, arm], [])[0]

    assert placed(Platform(architecture="arm64", os="linux")).node_id == "arm"
    assert placed(Platform(architecture="x86_64")).node_id == "amd"
    assert placed(Platform(architecture="s390x"), Platform(architecture="amd64", os="linux")).node_id == "amd"
    assert placed(Platform(os="windows")).reason == "no suitable node (unsupported platform on 2 nodes)"


def test_a_volume_goes_where_its_plugin_is() -> None:
    nodes = [make.node("a"), make.node("b", volumes=("acme/vols:latest",))]
    assert [decision.node_id for decision in decide(pending(2, driver="acme/vols"), nodes, [])] == ["b", "b"]
    assert {decision.node_id for decision in decide(pending(2, driver="local"), nodes, [])} == {"a", "b"}
    assert decide(pending(1, driver="other"), nodes, [])[0].reason == "no suitable node (missing plugin on 2 nodes)"


def test_a_log_driver_is_on_the_node_that_is_chosen() -> None:
    def placed(driver: str) -> Decision:
        task = msgspec.structs.replace(make.template(), log_driver=Driver(name=driver))
        return decide([make.task(make.service(task=task), 1, state=TaskState.PENDING, on="")], nodes, [])[0]

    def node(name: str, *drivers: str) -> Node:
        made = make.node(name)
        assert made.description is not None
        made.description.engine.plugins.extend(("Log", driver) for driver in drivers)
        return made

    nodes = [node("a", "json-file"), node("b", "json-file", "loki:latest")]
    assert placed("loki").node_id == "b"
    assert placed("none").node_id
    assert placed("papyrus").reason == "no suitable node (missing plugin on 2 nodes)"
    nodes = [node("of the first release")]  # such a node does not tell its log drivers
    assert placed("json-file").node_id


def test_options_of_docker_run_go_where_they_are_allowed() -> None:
    service = make.service()
    wanted = replace(make.task(service, state=TaskState.PENDING, on=""), labels={"shoal.run.privileged": "true"})
    closed, open_ = make.node("n1"), make.node("n2")
    assert open_.description is not None
    open_ = replace(open_, description=replace(open_.description, service_options=True))
    assert decide([wanted], [closed, open_], [])[0].node_id == "n2"
    (decision,) = decide([wanted], [closed], [])
    assert decision.reason == "no suitable node (options of shoal.run.* are not allowed on 1 node)"


def spread_over(*labels: str, limit: int = 0) -> list[Task]:
    preferences = [PlacementPreference(spread=SpreadOver(spread_descriptor=label)) for label in labels]
    placement = Placement(preferences=preferences, max_replicas=limit)
    service = make.service(task=msgspec.structs.replace(make.template(), placement=placement))
    return [make.task(service, slot, state=TaskState.PENDING, on="") for slot in range(1, 13)]


@pytest.mark.promise(
    "1.28/services.create.body.TaskTemplate.Placement.Preferences",
    "1.40/services.create.body.TaskTemplate.Placement.MaxReplicas",
)
def test_tasks_spread_over_sites_before_nodes() -> None:
    where = {"n1": ("a", "1"), "n2": ("a", "2"), "n3": ("a", "2"), "n4": ("b", "1")}
    nodes = [make.node(name, labels={"zone": zone, "rack": rack}) for name, (zone, rack) in where.items()]
    placed = Counter(decision.node_id for decision in decide(spread_over("node.labels.zone"), nodes, []))
    assert placed == {"n1": 2, "n2": 2, "n3": 2, "n4": 6}
    racks = Counter(
        decision.node_id for decision in decide(spread_over("node.labels.zone", "node.labels.rack"), nodes, [])
    )
    assert (racks["n4"], racks["n1"], racks["n2"] + racks["n3"]) == (6, 3, 3)
    some = decide(spread_over("node.labels.zone", limit=2), nodes, [])
    assert Counter(decision.node_id for decision in some) == {"n1": 2, "n2": 2, "n3": 2, "n4": 2, "": 4}
    assert some[-1].reason == "no suitable node (max replicas per node limit exceed)"


def test_a_node_that_a_constraint_excludes_counts_for_the_constraint_alone() -> None:
    placement = Placement(constraints=["node.id != a"], max_replicas=1, platforms=[Platform(os="windows")])
    service = make.service(task=replace(make.template(), placement=placement))
    waiting = make.task(service, 2, state=TaskState.PENDING, on="")
    (decision,) = decide([waiting], [make.node("a")], [make.task(service, 1, on="a")])
    assert decision.reason == "no suitable node (scheduling constraints not satisfied on 1 node)"


def test_reservations_are_never_over_promised() -> None:
    nodes = [make.node("a", cpus=2), make.node("b", cpus=3)]
    decisions = decide(pending(7, cpus=1), nodes, [])
    placed = Counter(decision.node_id for decision in decisions)
    assert (placed["a"], placed["b"], placed[""]) == (2, 3, 2)
    assert decisions[-1].reason == "no suitable node (insufficient resources on 2 nodes)"


def test_reservations_of_running_tasks_count() -> None:
    service = make.service(task=make.template(cpus=3))
    running = [make.task(service, 1, on="a")]
    assert decide(pending(1, cpus=2), [make.node("a", cpus=4)], running)[0].node_id == ""


def test_a_preassigned_task_stays_on_its_node() -> None:
    service = make.service()
    waiting = [make.task(service, 0, state=TaskState.PENDING, on="b")]
    nodes = [make.node("a"), make.node("b")]
    assert decide(waiting, nodes, [make.task(service, 0, on="b")])[0].node_id == "b"
    assert decide(waiting, [make.node("a")], [])[0].node_id == ""


@pytest.mark.parametrize(
    ("expression", "met"),
    [
        ("node.id == n1", True),
        ("node.id!=n1", False),
        ("node.hostname == HOST-N1", True),
        ("node.role == worker", True),
        ("node.role != worker", False),
        ("node.labels.zone == a", True),
        ("node.labels.zone != a", False),
        ("node.labels.none != a", True),
        ("engine.labels.disk == ssd", True),
        ("node.wonder == a", False),
        ("node.wonder != a", False),
        ("node.ip == 10.99.0.7", True),
        ("node.ip==10.99.0.0/24", True),
        ("node.ip != 10.99.0.0/24", False),
        ("node.ip != 10.98.0.0/16", True),
        ("node.ip == nowhere", False),
        ("node.ip != nowhere", False),
    ],
)
def test_constraints_select_nodes(expression: str, met: bool) -> None:
    node = make.node("n1", labels={"zone": "A"})
    description = NodeDescription(hostname="host-n1", engine=EngineDescription(labels={"disk": "ssd"}))
    node = replace(node, description=description, status=NodeStatus(addr="10.99.0.7"))
    assert constraints.are_satisfied(constraints.parse([expression]), node) is met


@pytest.mark.parametrize(
    "expression", ["node.role", "node.role = a", " == a", "node.role == ", "node role == a", "node.id == é"]
)
def test_malformed_constraints_are_refused(expression: str) -> None:
    with pytest.raises(InvalidArgument):
        constraints.parse([expression])
