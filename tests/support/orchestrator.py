"""Shared by the tests of orchestrator."""

from api.types.objects import Node, Service, Task, TaskState
from manager.orchestrator.plan import ServicePlan, plan_service
from tests.unit.manager import make

S = TaskState
NODES = (make.node("n1"), make.node("n2"))


def plan(service: Service, tasks: list[Task], *nodes: Node, now: float = 10_000) -> ServicePlan:
    return plan_service(make.context(service, *(nodes or NODES), now=now), tasks)


def summary(found: ServicePlan) -> list[list[tuple[str, int, str]]]:
    """[(what, slot, desired)] a group."""
    return [
        [("new" if put.id.startswith("new") else put.id, put.slot, put.desired_state.label) for put in group]
        for group in found.groups
    ]


def replaced_slots(found: ServicePlan) -> list[int]:
    return [group[1].slot for group in found.groups if len(group) == 2]
