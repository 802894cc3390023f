"""Problems of the paths that carry overlay traffic between nodes, from the nodes' probes. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from api.types.objects import Node, NodeState, SwarmNetwork
from api.types.overview import Problem
from api.types.usage import NodeUsage
from manager.spec.driveroptions import inner_mtu
from manager.spec.networks6 import MTU_MIN
from manager.spec.underlay import underlay
from manager.store.view import View

VXLAN_PORT = 4789
NAMED_MAX = 5


def path_problems(view: View, usages: Mapping[str, NodeUsage]) -> Iterator[Problem]:
    """Between ready nodes only: a node that is down is a problem of its own."""
    ready = {node.id: node for node in view.all(Node) if node.status.state is NodeState.READY}
    cluster = view.cluster()
    port = (cluster.wire.port if cluster is not None else 0) or VXLAN_PORT
    for node, others in _broken(ready, usages):
        more = f" and {len(others) - NAMED_MAX} more" if len(others) > NAMED_MAX else ""
        yield _problem(
            node,
            f"Node {_name(node)} is unreachable on overlay networks from {', '.join(others[:NAMED_MAX])}{more}",
            "probes over VXLAN get no response, so containers on these nodes cannot reach each other",
            f"check that firewalls allow UDP port {port} between these nodes, in both directions",
        )
    mtus = {node.id: node.description.data_path_mtu for node in ready.values() if node.description is not None}
    narrowest = min(filter(mtus.get, mtus), key=mtus.__getitem__, default="")
    for network in view.all(SwarmNetwork) if narrowest else ():
        if network.pool6 is not None and inner_mtu(network.spec, mtus[narrowest]) < MTU_MIN:
            yield _problem(
                ready[narrowest],
                f"The path MTU of {_name(ready[narrowest])} is too small for the network {network.spec.name}",
                f"it is {mtus[narrowest]}, and IPv6 needs {MTU_MIN} inside the tunnel, so large packets are lost",
                "raise the MTU between the nodes, or use a network without IPv6",
            )


def _broken(nodes: Mapping[str, Node], usages: Mapping[str, NodeUsage]) -> Iterator[tuple[Node, list[str]]]:
    """Each broken path once, at the end that has more of them, with the names of the other ends."""
    by_address = {underlay(node): node.id for node in nodes.values()}
    ends: dict[str, set[str]] = {}
    for node_id in nodes.keys() & usages.keys():
        for other in filter(None, map(by_address.get, usages[node_id].unreachable)):
            ends.setdefault(node_id, set()).add(other)
            ends.setdefault(other, set()).add(node_id)
    for node_id in sorted(ends, key=lambda each: (len(ends[each]), _name(nodes[each])), reverse=True):
        if others := ends[node_id] - {node_id}:
            yield nodes[node_id], sorted(_name(nodes[other]) for other in others)
        for other in others:
            ends[other].discard(node_id)


def _problem(node: Node, what: str, why: str, hint: str) -> Problem:
    return Problem(about="overlay", kind="node", id=node.id, name=_name(node), what=what, why=why, hint=hint)


def _name(node: Node) -> str:
    return node.description.hostname if node.description is not None else node.id
