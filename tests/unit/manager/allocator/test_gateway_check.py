"""Nodes compare a network's subnet with `docker_gwbridge` only if none of them can have run its tasks unchecked."""

from api.types.objects import SwarmNetwork
from api.types.swarm import NetworkSpec
from manager import operations as ops
from tests.support.controlapi import api

LEVEL_OF_0_3_1 = 4


async def test_a_new_network_is_checked():
    store, writes, _ = await api()
    network_id = await writes.create_network(ops.CreateNetwork(spec=NetworkSpec(name="app")))
    assert store.view().get(SwarmNetwork, network_id).checks_gateway
