"""A restored network must not lie inside the new swarm's ingress network."""

import pytest

from api.types.objects import Cluster, SwarmNetwork, Wire
from api.types.swarm import IPAMOptions, IPAMPool, NetworkSpec
from manager.allocator.networks import make_ingress_spec
from manager.site.ingress import describe_overlaps, needs_replacement
from tests.unit.manager.test_local_restarts import view_of

WIRE = Wire(pools=["10.148.0.0/16"], subnet_size=24)


def old_swarm(*subnets):
    pools = IPAMOptions(configs=[IPAMPool(subnet=subnet) for subnet in subnets])
    return view_of(networks=[SwarmNetwork(id="app", spec=NetworkSpec(name="app", ipam_options=pools))])


def new_swarm(wire=WIRE, subnet="10.148.0.0/20", **cluster):
    ingress = SwarmNetwork(id="i", spec=make_ingress_spec(wire), vni=256, pools=[IPAMPool(subnet=subnet)])
    return view_of(networks=[ingress], clusters=[Cluster(id="c", wire=wire, **cluster)])


@pytest.mark.parametrize("subnets", [["10.148.5.0/24"], [f"10.148.{third}.0/24" for third in range(5, 256, 16)]])
def test_an_overlapping_ingress_network_is_replaced_also_if_only_a_small_subnet_is_free(subnets):
    old, new = old_swarm(*subnets), new_swarm()
    assert needs_replacement(new, old.all(SwarmNetwork))
    assert list(describe_overlaps(old, new)) == [
        "this swarm's ingress network overlaps 10.148.5.0/24 of the site, so it gets another subnet"
    ]


@pytest.mark.parametrize("subnet", ["10.148.16.0/24", ""])
def test_it_stays_if_no_subnet_overlaps(subnet):
    old, new = old_swarm(subnet), new_swarm()
    assert not needs_replacement(new, old.all(SwarmNetwork))
    assert list(describe_overlaps(old, new)) == []


@pytest.mark.parametrize(
    ("subnet", "settings"),
    [
        pytest.param("10.148.5.0/24", {"ingress_removed": 255}, id="created by a user"),
        pytest.param("10.148.0.0/16", {}, id="no free subnet"),
        pytest.param("10.255.5.0/24", {"wire": Wire(), "subnet": "10.255.0.0/16"}, id="the fixed subnet"),
    ],
)
def test_the_plan_reports_an_overlap_that_the_allocator_cannot_avoid(subnet, settings):
    old, new = old_swarm(subnet), new_swarm(**settings)
    assert not needs_replacement(new, old.all(SwarmNetwork))
    (note,) = describe_overlaps(old, new)
    assert "Before you restore, run docker network rm ingress" in note
