"""A restored network must not lie inside the new swarm's ingress network."""

from __future__ import annotations

import pytest

from api.errors import Conflict
from api.types.objects import SwarmNetwork
from api.types.swarm import IPAMOptions, IPAMPool, NetworkSpec
from manager.allocator.networks import INGRESS
from manager.site.objects import check_empty
from tests.unit.manager.test_local_restarts import view_of


def swarm(ingress, *subnets):
    specs = [NetworkSpec(name="app", ipam_options=IPAMOptions(configs=[IPAMPool(subnet=one)])) for one in subnets]
    networks = [SwarmNetwork(id="app", spec=spec) for spec in specs]
    return view_of(networks=[SwarmNetwork(id="i", spec=INGRESS, pools=[IPAMPool(subnet=ingress)]), *networks])


def test_the_refusal_names_the_commands_that_resolve_it():
    old = swarm("10.148.0.0/24", "10.148.5.0/24")
    with pytest.raises(Conflict, match=r"docker network rm ingress, .* --ingress --subnet 10\.148\.0\.0/24 ingress"):
        check_empty(old, swarm("10.148.0.0/20"))
    check_empty(old, swarm("10.148.0.0/24"))


@pytest.mark.parametrize("subnet", ["10.148.16.0/24", ""])
def test_other_subnets_are_restored(subnet):
    check_empty(swarm("10.148.0.0/24", subnet), swarm("10.148.0.0/20"))
