"""What a Compose file assumes about its host's network: that it is this host's, and that a subnet is free there."""

from collections.abc import Collection, Mapping
from ipaddress import ip_interface, ip_network
from typing import Final

from api.client.client import Client
from api.rules.specs.specparts import constraints_of, with_constraints
from api.types.labels import VOLUMES
from api.types.network import Network
from api.types.volumelocations import NODE_IS
from api.types.volumeviews import SwarmVolumes
from cli.swarm.deploy.checks.differences import uses_host_network
from cli.swarm.deploy.model import Stack, StackService, mounts_of
from cli.swarm.deploy.swarm import Deployed, replicas_of

GATEWAY_NETWORK: Final = "docker_gwbridge"
_USUAL_GATEWAY: Final = "172.18.0.1/16"
"""Of a node that has not created that bridge yet."""


def constrain_to_manager(
    client: Client, stack: Stack, current: Mapping[str, Deployed], this_node: str, nodes: Mapping[str, str]
) -> list[str]:
    """Keeps a new service with `network_mode: host` on this manager, to which its DNS names point. A running one stays
    as it is placed, while its node is a member. `nodes`: their availability, by ID. Changes the specs, and returns the
    names of those new services."""
    placed = []
    active = [node_id for node_id, availability in nodes.items() if availability == "active"]
    for service in stack.services:
        spec, before = service.spec, current.get(service.spec.name)
        is_free = not constraints_of(spec) and spec.labels.get(VOLUMES, "stay") == "stay"
        if not uses_host_network(spec) or not is_free or spec.mode.on_each_node or replicas_of(spec, before) > 1:
            continue
        if before is not None:
            present = [text for text in constraints_of(before.spec) if text.removeprefix(NODE_IS) in nodes]
            service.spec = with_constraints(spec, present)
        elif (
            len(active) > 1 and this_node in active and not _may_have_data_elsewhere(client, stack, service, this_node)
        ):
            service.spec = with_constraints(spec, [NODE_IS + this_node])
            service.plan_lines.append(f"run {spec.name} on this manager, for its host's network")
            placed.append(spec.name)
    return placed


def _may_have_data_elsewhere(client: Client, stack: Stack, service: StackService, this_node: str) -> bool:
    """The node with the data counts first, also that of a service with which it shares a volume."""
    if service.directories:
        return True
    own = {mount.source for mount in mounts_of(service.spec) if mount.type == "volume"}
    users = [user for user in stack.services if any(mount.source in own for mount in mounts_of(user.spec))]
    mounts = [mount for user in users for mount in user.spec.task_template.container_spec.mounts]
    names = tuple(mount.source.partition("{{")[0] for mount in mounts if mount.type == "volume" and mount.source)
    if not names:
        return False
    listing = client.get("/swarm/volumes", SwarmVolumes)
    return any(row.node_id != this_node and row.name.startswith(names) for row in listing.volumes)


def check_subnets(stack: Stack, networks: Collection[Network]) -> tuple[list[str], list[str]]:
    """Refusals and warnings for new networks that contain the address by which a node's tasks reach other hosts.
    `networks`: those of this manager."""
    existing = {network.name: network for network in networks}
    pools = existing[GATEWAY_NETWORK].ipam.config or [] if GATEWAY_NETWORK in existing else []
    own = [f"{pool.gateway}/{pool.subnet.partition('/')[2]}" for pool in pools if pool.gateway]
    refusals, warnings = [], []
    for network in stack.networks:
        if network.name in existing or network.internal or network.ipam is None:
            continue
        for subnet in (pool.subnet for pool in network.ipam.config or []):
            text = f"network {network.name}: its subnet {subnet}"
            if any(_hides_gateway(subnet, gateway) for gateway in own):
                refusals.append(f"{text} overlaps this node's {GATEWAY_NETWORK}. Choose another one, or leave it out")
            elif _hides_gateway(subnet, _USUAL_GATEWAY):
                warnings.append(f"{text} is the usual one of {GATEWAY_NETWORK}. Nodes that have it reject the tasks")
    return refusals, warnings


def _hides_gateway(subnet: str, gateway: str) -> bool:
    """A larger subnet does no harm, because the bridge's route is more specific."""
    try:
        wanted, bridge = ip_network(subnet, strict=False), ip_interface(gateway)
    except ValueError:  # the manager refuses it
        return False
    return bridge.ip in wanted and wanted.prefixlen >= bridge.network.prefixlen
