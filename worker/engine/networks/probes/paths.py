"""The nodes to probe, and the networks and source addresses with which a probe can get a reply. Pure."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple

from worker.engine.networks.overlay.state import OverlayState


class Path(NamedTuple):
    network_id: str
    source: str
    """The address of a local endpoint on the network."""


@dataclass
class Paths:
    networks: dict[str, list[str]] = field(default_factory=dict)
    """By node: the networks that exist on both nodes, those without encryption first."""
    sources: dict[str, list[str]] = field(default_factory=dict)
    """By network: the local addresses. Those that other nodes have known for longer come first."""
    backends: set[str] = field(default_factory=set)
    """The nodes to which this node sends traffic."""
    local: str = ""
    """This node's underlay address."""

    def has(self, node: str, path: Path) -> bool:
        return path.network_id in self.networks.get(node, ()) and path.source in self.sources[path.network_id]

    def choose(self, node: str, attempt: int) -> Path:
        """Another path for each attempt: the node may have removed a network, or may not know a new address yet."""
        networks = self.networks[node]
        turn, index = divmod(attempt, len(networks))
        sources = self.sources[networks[index]]
        return Path(networks[index], sources[turn % len(sources)])


def find_paths(state: OverlayState, present: Collection[str]) -> Paths:
    """`present`: the ids of the networks that have a namespace on this host."""
    paths = Paths()
    networks = [network for network in state.networks.values() if network.id in present and network.pools]
    for network in sorted(networks, key=lambda network: network.encrypted):
        tasks = [task for service in state.services_assigned_on(network.id) for task in service.tasks]
        local = sorted((task for task in tasks if task.node == network.local), key=lambda task: not task.serving)
        sources = [*([network.gate.partition("/")[0]] if network.gate else []), *(task.address for task in local)]
        if not sources:
            continue
        paths.sources[network.id] = sources
        paths.local = network.local
        backends = {task.node for task in tasks if task.serving or task.node_down}
        for node in sorted(backends.union(endpoint.node for endpoint in network.ingress_endpoints)):
            if node and node != network.local and (":" in node) == (":" in network.local):
                paths.networks.setdefault(node, []).append(network.id)
                if node in backends:
                    paths.backends.add(node)
    return paths
