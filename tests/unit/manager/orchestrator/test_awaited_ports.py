"""The ports that a new task must open, because its predecessor has them open."""

import pytest
from msgspec.structs import replace

from api.types.objects import TaskState
from api.types.swarm import UpdateConfig
from manager.orchestrator.plan import plan_service
from manager.orchestrator.slots import find_awaited_ports
from tests.unit.manager import make

ROUTES = {
    "shoal.http.host": "shop.test",
    "shoal.http.port": "80",
    "shoal.http.route.debug.host": "debug.test",
    "shoal.http.route.debug.port": "9229",
}


@pytest.mark.parametrize(
    ("old_labels", "closed_ports", "expected"),
    [({}, [], [80, 9229]), ({}, [9229], [80]), ({"shoal.port-check": "false"}, [], [])],
)
def test_only_a_port_that_is_known_to_be_open_is_awaited(old_labels, closed_ports, expected):
    service = make.service()
    service = replace(service, spec=replace(service.spec, labels=ROUTES))
    old = make.task(service)
    old = replace(old, labels=ROUTES | old_labels, status=replace(old.status, closed_ports=closed_ports))
    assert sorted(find_awaited_ports(make.context(service), old)) == expected


@pytest.mark.parametrize(("old_state", "expected"), [(TaskState.RUNNING, []), (TaskState.SHUTDOWN, [[]])])
def test_the_wait_ends_with_the_predecessor(old_state, expected):
    service = make.service()
    service = replace(service, spec=replace(service.spec, update_config=UpdateConfig(order="start-first")))
    old = make.task(service, state=old_state, desired=old_state, version=0, spec=make.template("old"))
    new = replace(make.task(service, state=TaskState.STARTING), awaited_ports=[80])
    plan = plan_service(make.context(service, make.node("n1")), [old, new])
    assert [task.awaited_ports for group in plan.groups for task in group if task.id == new.id] == expected
