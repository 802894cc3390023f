"""A renamed service keeps the count to which it was scaled."""

import pytest

from cli.swarm.deploy.plan import counts
from cli.swarm.deploy.swarm import Deployed, replicas_of
from tests.unit.cli.deploy.test_translation import stack_of

ROUTE = {"labels": {"shoal.http.host": "shop.test", "shoal.http.port": "80"}}
WORKER = {"command": ["work"]}
DATA = {"volumes": [{"type": "volume", "source": "data", "target": "/data"}]}


def after_rename(old, new, *, scaled_to=3, removed=("s_a",)):
    """The counts of the new services, and the warnings."""
    before, _ = stack_of({"a": old | {"scale": scaled_to}}, volumes={"data": {}})
    stack, _ = stack_of(new, volumes={"data": {}})
    warnings = counts.inherit(stack, {"s_a": Deployed("id", 1, before.services[0].spec)}, removed)
    return [replicas_of(service.spec, None) for service in stack.services], warnings


@pytest.mark.parametrize(("old", "new"), [(ROUTE, ROUTE | {"image": "app:2"}), (WORKER, WORKER)])
def test_the_successor_on_the_route_or_with_the_program_gets_the_count(old, new):
    assert after_rename(old, {"b": new}) == ([3], [])


def test_any_other_service_gets_the_count_of_its_file():
    assert after_rename(WORKER, {"b": {"command": ["other"]}}) == ([1], [])
    assert after_rename(WORKER, {"b": WORKER | {"scale": 2}}) == ([2], [])
    assert after_rename(WORKER, {"b": WORKER}, scaled_to=0) == ([1], [])
    assert after_rename(WORKER, {"b": WORKER}, removed=()) == ([1], [])


def test_a_successor_with_data_or_with_a_twin_gets_a_warning_instead():
    warning = "s_b: starts with 1 replica, but s_a has 3. To keep them, set deploy.replicas"
    assert after_rename(WORKER | DATA, {"b": WORKER | DATA}) == ([1], [warning])
    assert after_rename(WORKER, {"b": WORKER, "c": WORKER}) == ([1, 1], [warning, warning.replace("s_b", "s_c")])
