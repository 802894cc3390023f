"""A replicated service gets no new members without a health check."""

from types import SimpleNamespace

import pytest

from api.types.swarm import HealthCheck
from cli.swarm.deploy.checks.members import find_refusals
from tests.unit.data.stacks import at, present, stack_of

MEMBERS = at("data", replicas=3, labels={"shoal.volumes": "replicated"})
OF_IMAGE = HealthCheck(test=["CMD", "check"])
CASES = {
    "new": (None, MEMBERS, None, True),
    "changed": (MEMBERS, MEMBERS | {"image": "app:2"}, None, True),
    "more members": (MEMBERS, MEMBERS | {"deploy": {"replicas": 5}}, None, True),
    "gets the label": (at("data", replicas=3), MEMBERS, None, True),
    "disabled": (None, MEMBERS | {"healthcheck": {"disable": True}}, OF_IMAGE, True),
    "only an interval": (None, MEMBERS | {"healthcheck": {"interval": "5s"}}, None, True),
    "unchanged": (MEMBERS, MEMBERS, None, False),
    "in the file": (None, MEMBERS | {"healthcheck": {"test": ["CMD", "check"]}}, None, False),
    "in the image": (None, MEMBERS, OF_IMAGE, False),
    "not replicated": (None, at("data"), None, False),
}


@pytest.mark.parametrize(("before", "after", "of_image", "is_refused"), CASES.values(), ids=CASES)
def test_new_members_need_a_health_check(before, after, of_image, is_refused):
    lookups = SimpleNamespace(fetch_instructions=lambda _: SimpleNamespace(healthcheck=of_image))
    current = present({"db": before}) if before else {}
    assert bool(list(find_refusals(lookups, stack_of({"db": after}), current))) == is_refused
