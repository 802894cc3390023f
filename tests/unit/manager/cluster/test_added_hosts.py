"""A join that fails, and subnets that the hosts use already."""

from ipaddress import IPv4Network

import pytest
from msgspec.structs import replace

from api.types.levels import LEVEL, Need
from api.types.objects import Node, NodeDescription, SwarmNetwork
from api.types.swarm import IPAMOptions, IPAMPool, NetworkSpec
from manager.allocator.networks import allocate_network
from manager.cluster import membership
from manager.cluster.joining import ask_to_join
from manager.controlapi.featurelevel import check_level
from tests.support.manager_networks import node
from tests.unit.manager.swarm import Swarm, free_addr
from worker.agent.description import private_routes

pytestmark = pytest.mark.virtual_time


async def test_a_manager_that_cannot_be_reached_blocks_no_feature_and_is_removed(tmp_path, monkeypatch):
    async with Swarm(tmp_path) as swarm:
        store, raft = swarm.control_store(), swarm.first.control_raft()
        joiner = await swarm._joined("m2", "manager")
        await ask_to_join(free_addr(), [swarm.first.addr], joiner._connect)
        assert len(store.view().all(Node)) == len(raft.status().members) == 2
        check_level(store.view(), Need(LEVEL, "a new field"), swarm.first.identity.node_id)
        monkeypatch.setattr(membership, "ABANDONED_S", 0.0)
        await swarm.until(lambda: len(store.view().all(Node)) == len(raft.status().members) == 1)
        assert joiner.identity.node_id in store.view().cluster().removed_nodes


@pytest.mark.parametrize(
    ("route", "subnet"), [("10.0.0.0/16", "10.1.0.0/24"), ("10.0.0.0/8", "10.0.0.0/24"), ("nonsense", "10.0.0.0/24")]
)
def test_an_automatic_subnet_avoids_the_routes_of_nodes_if_it_can(route, subnet):
    host = replace(node("w1", "1.2.3.4"), description=NodeDescription(routes=[route]))
    assert allocate_network(SwarmNetwork(id="net"), [], [host]).pools[0].subnet == subnet


def test_an_automatic_subnet_avoids_one_that_is_named_after_it():
    spec = NetworkSpec(ipam_options=IPAMOptions(configs=[IPAMPool(), IPAMPool(subnet="10.0.0.0/23")]))
    network = allocate_network(SwarmNetwork(id="net", spec=spec), [], [])
    assert [pool.subnet for pool in network.pools] == ["10.0.2.0/24", "10.0.0.0/23"]


def test_a_node_reports_its_lasting_private_routes():
    routes = {"eth0": "0.0.0.0/0", "eth1": "10.0.0.0/16", "eth2": "8.8.8.0/24", "br-1": "172.19.0.0/16"}
    assert private_routes((link, IPv4Network(subnet)) for link, subnet in routes.items()) == ["10.0.0.0/16"]
