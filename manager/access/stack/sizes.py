"""What would be so expensive that it stalls each leader, or the sessions of nodes, for all stacks. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from api.rules.access.grants import FIXED_PLACEHOLDER, Need
from api.rules.labels import httplabels
from api.types.objects import SwarmNetwork
from api.types.swarm import ContainerSpec, NetworkSpec
from manager.access.stack.ownership import Ownership

NETWORKS_BYTES_MAX: Final = 500_000
TEMPLATE_MAX: Final = 255
ROUTE_COMBINATIONS_MAX: Final = 1000


def needs_of_new_network(owner: Ownership, spec: NetworkSpec) -> Iterator[Need]:
    """A node gets the networks of all stacks in one message."""
    own = [network for network in owner.view.all(SwarmNetwork) if owner.owns(network.spec.labels)]
    if len(msgspec.msgpack.encode([*own, spec])) > NETWORKS_BYTES_MAX:
        yield Need("resource:networks")


def needs_of_templates(container: ContainerSpec) -> Iterator[Need]:
    """The leader expands these for each task, again and again."""
    for text in (container.hostname, *(mount.source for mount in container.mounts)):
        if "{{" in text and (len(text) > TEMPLATE_MAX or "{{" in FIXED_PLACEHOLDER.sub("", text)):
            yield Need("resource:templates")


def needs_of_routes(versions: Sequence[Mapping[str, str]]) -> Iterator[Need]:
    """`versions`: the labels of a service and of its earlier tasks. For each version, the leader and the proxies
    compare every host name with every path, also behind every stripped prefix."""
    routes = [route for labels in versions for route in httplabels.routes(labels)]
    hosts = {host for route in routes for host in route.hosts}
    paths = {path for route in routes for path in route.paths}
    stripped = {path for route in routes if route.policy.strip_prefix for path in route.paths}
    if len(versions) * len(hosts) * len(paths) * (1 + len(stripped)) > ROUTE_COMBINATIONS_MAX:
        yield Need("resource:routes")
