"""Nodes compare a network's subnet with `docker_gwbridge` only if none of them can have run its tasks unchecked."""

from __future__ import annotations

import pytest

from api.types.levels import LEVEL
from api.types.objects import SwarmNetwork
from api.types.swarm import NetworkSpec
from manager import operations as ops
from tests.support.controlapi import api
from tests.support.feature_levels import at
from tests.unit.manager import make

LEVEL_OF_0_3_1 = 4


@pytest.mark.parametrize(("level", "is_checked"), [(LEVEL, True), (LEVEL_OF_0_3_1, False)])
async def test_a_network_that_is_created_during_an_upgrade_is_not_checked(level, is_checked):
    store, writes, _ = await api(at(LEVEL, make.node("n1")), at(level, make.node("n2")))
    network_id = await writes.create_network(ops.CreateNetwork(spec=NetworkSpec(name="app")))
    assert store.view().get(SwarmNetwork, network_id).checks_gateway is is_checked
