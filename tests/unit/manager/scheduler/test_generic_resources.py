"""Generic resources: what nodes offer, what tasks reserve and are given."""

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.genericresource import GenericResource, counted_resource, named_resource, parse, to_environment
from api.types.objects import Node, Task, TaskState
from api.types.swarm import ResourceRequirements, Resources
from manager.controlapi.validate import service_spec
from manager.scheduler.decide import Decision, decide
from tests.support.controlapi import task_spec
from tests.unit.manager import make


def offering(node_id: str, *terms: str) -> Node:
    node = make.node(node_id)
    assert node.description is not None
    return replace(node, description=replace(node.description, generic_resources=parse(terms)))


def reserving(*wanted: GenericResource) -> ResourceRequirements:
    return ResourceRequirements(reservations=Resources(generic_resources=list(wanted)))


def pending(count: int, *wanted: GenericResource) -> list[Task]:
    service = make.service(task=replace(make.template(), resources=reserving(*wanted)))
    return [make.task(service, slot, state=TaskState.PENDING, on="") for slot in range(1, count + 1)]


def given(decisions: list[Decision]) -> list[tuple[str, list[str]]]:
    return [(decision.node_id, to_environment(decision.task.generic_resources)) for decision in decisions]


def test_generic_resources_are_parsed_as_counted_or_named() -> None:
    assert parse(["ssd=3", "gpu=UUID1", "gpu = UUID2"]) == [
        counted_resource("ssd", 3),
        named_resource("gpu", "UUID1"),
        named_resource("gpu", "UUID2"),
    ]


@pytest.mark.parametrize(
    ("terms", "words"),
    [
        (["gpu"], "incorrect term gpu, missing '=' or malformed expression"),
        (["gpu=a=b"], "incorrect term gpu=a=b"),
        (["gpu=a", "gpu=1"], r"mixed discrete and named resources in expression 'gpu=\[a 1\]'"),
        (["gpu=1", "gpu=2"], "mixed discrete"),
        (["gpu=-1"], "cannot ask for negative resource gpu"),
    ],
)
def test_invalid_generic_resources_are_refused(terms: list[str], words: str) -> None:
    with pytest.raises(InvalidArgument, match=f"could not parse GenericResource: {words}"):
        parse(terms)


def test_tasks_get_names_of_their_own_and_no_more_than_there_are() -> None:
    nodes = [offering("n1", "gpu=A", "gpu=B", "gpu=C", "ssd=2"), make.node("n2")]
    decisions = decide(pending(3, counted_resource("gpu", 1), counted_resource("ssd", 1)), nodes, [])
    assert given(decisions) == [
        ("n1", ["DOCKER_RESOURCE_GPU=A", "DOCKER_RESOURCE_SSD=1"]),
        ("n1", ["DOCKER_RESOURCE_GPU=B", "DOCKER_RESOURCE_SSD=1"]),
        ("", []),
    ]
    assert decisions[2].reason == "no suitable node (insufficient resources on 2 nodes)"
    placed = [
        replace(decision.task, node_id="n1", status=make.task(make.service()).status) for decision in decisions[:2]
    ]
    assert given(decide(pending(2, counted_resource("gpu", 1)), nodes, placed)) == [
        ("n1", ["DOCKER_RESOURCE_GPU=C"]),
        ("", []),
    ]
    assert given(decide(pending(1, counted_resource("gpu", 3)), nodes, placed[:0])) == [
        ("n1", ["DOCKER_RESOURCE_GPU=A,B,C"])
    ]
    leaving = [replace(task, desired_state=TaskState.SHUTDOWN) for task in placed]
    assert given(decide(pending(1, counted_resource("gpu", 3)), nodes, leaving)) == [("", [])], (
        "they have them until they stop"
    )


def test_tasks_may_ask_for_a_name() -> None:
    nodes = [offering("n1", "gpu=A", "gpu=B", "gpu=C"), make.node("n2")]
    wish = pending(3, named_resource("gpu", "A"), counted_resource("gpu", 1))
    assert given(decide(wish, nodes, [])) == [("n1", ["DOCKER_RESOURCE_GPU=A,B"]), ("", []), ("", [])]


def test_a_service_asks_for_a_number_or_a_name() -> None:
    for good in (counted_resource("gpu", 2), named_resource("gpu", "A")):
        service_spec(task_spec(resources=reserving(good)))
    for bad in (named_resource("gpu", ""), counted_resource("gpu", 0), counted_resource("", 1), GenericResource()):
        with pytest.raises(InvalidArgument, match="GenericResources"):
            service_spec(task_spec(resources=reserving(bad)))
