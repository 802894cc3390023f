"""Whether the new swarm's ingress network must make room for the subnets of a restored site. Pure.

A restored network keeps the subnet that its user chose. The new swarm has chosen the subnet of its ingress network
without knowing those. If they overlap, the restore removes the ingress network, which no service uses yet, and the
allocator creates another one.
"""

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network

from msgspec.structs import replace

from api.errors import ShoalError
from api.rules.network.ipam import SubnetIndex
from api.rules.network.pools import address_pools
from api.types.objects import Node, SwarmNetwork
from api.types.swarm import IPAMPool
from manager.allocator.networks import allocate_network, find_ingress_pools
from manager.spec.networks6 import ipv4_pools_of
from manager.store.view import View


def needs_replacement(new: View, networks: Iterable[SwarmNetwork]) -> bool:
    """Whether the ingress network overlaps one of these networks, and the allocator can choose another subnet."""
    ingress, cluster, chosen = new.ingress(), new.cluster(), chosen_pools(networks)
    if ingress is None or cluster is None or not _find_overlaps(ingress, chosen):
        return False
    # The allocator does not create a user's ingress network again, and would repeat a fixed subnet.
    if cluster.ingress_removed or any(pool.subnet for pool in ipv4_pools_of(ingress.spec)):
        return False
    others = [network for network in new.all(SwarmNetwork) if network.id != ingress.id]
    others.append(replace(ingress, pools=chosen))
    pools = find_ingress_pools(address_pools(cluster.wire))
    return not isinstance(allocate_network(ingress, others, new.all(Node), pools_from=pools), ShoalError)


def describe_overlaps(old: View, new: View) -> Iterator[str]:
    """The note for a restore's plan, if the ingress network overlaps a restored one."""
    ingress, networks = new.ingress(), old.all(SwarmNetwork)
    if ingress is None or not (overlaps := _find_overlaps(ingress, chosen_pools(networks))):
        return
    cause = f"this swarm's ingress network overlaps {', '.join(overlaps)} of the site"
    if needs_replacement(new, networks):
        yield f"{cause}, so it gets another subnet"
    else:
        yield (
            f"{cause}, so published ports and routes can fail there. Before you restore, run docker network rm "
            f"{ingress.spec.name}, and create it with --driver overlay --ingress and another --subnet"
        )


def chosen_pools(networks: Iterable[SwarmNetwork]) -> list[IPAMPool]:
    """The IPv4 subnets that users have given to these overlay networks."""
    specs = [network.spec for network in networks if not network.spec.ingress and not network.spec.of_nodes]
    return [pool for spec in specs for pool in ipv4_pools_of(spec) if pool.subnet]


def _find_overlaps(ingress: SwarmNetwork, pools: Iterable[IPAMPool]) -> list[str]:
    own = SubnetIndex(IPv4Network(pool.subnet) for pool in ingress.pools)
    return [pool.subnet for pool in pools if own.overlaps(IPv4Network(pool.subnet))]
