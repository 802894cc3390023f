"""The leader restores nothing for a stack's certificate that the certificate could not deploy."""

import pytest

from tests.unit.stackaccess.world import container, spec, world_in

BIND = container(Mounts=[{"Type": "bind", "Source": "/srv", "Target": "/a"}])


@pytest.mark.parametrize(("settings", "has_takeover"), [({}, True), (BIND, False)], ids=["plain", "with a bind"])
async def test_a_removal_gets_a_takeover_only_within_the_grants(tmp_path, settings, has_takeover):
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", "/services/create", spec("shop_agent", settings))
        body = {"Token": "t", "Removed": ["shop_agent"], "Verdict": {"Atomic": True, "TimeoutS": 600}}
        body["Data"] = {"Leaving": ["shop_agent"], "Removed": ["shop_agent"]}
        begun = await world.ok(world.ci, "POST", "/swarm/stacks/shop/revisions", body)
        assert begun["HasTakeover"] == has_takeover
