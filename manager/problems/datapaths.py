"""Problems of the paths that carry overlay traffic between nodes, from the nodes' probes. Pure."""

from collections.abc import Collection, Iterator, Mapping

from api.rules.network import pools
from api.types.network import OPTION_MTU
from api.types.objects import Node, NodeState, SwarmNetwork
from api.types.overview import Problem
from api.types.usage import NodeUsage
from api.types.wireguard import LINK, Phase
from manager.spec.checks import node_problem
from manager.spec.driveroptions import BETWEEN_HOSTS, PATH_MTU_MIN, inner_mtu
from manager.spec.networks6 import MTU_MIN
from manager.spec.underlay import underlay_address_of
from manager.store.view import View
from manager.wireguard import plans as wireguard

NAMED_MAX = 5


def path_problems(view: View, usages: Mapping[str, NodeUsage], now: int = 0) -> Iterator[Problem]:
    """Between ready nodes only: a node that is down is a problem of its own."""
    ready = {node.id: node for node in view.all(Node) if node.status.state is NodeState.READY}
    cluster = view.cluster()
    port = (cluster.wire.port if cluster is not None else 0) or pools.PORT
    if (config := wireguard.config_of(view)) is not None and config.phase >= Phase.USED:
        port = config.port
    for node in ready.values():
        if config is not None and (error := wireguard.report_of(node).error):
            what = f"WireGuard does not work on node {node.shown_name}"
            yield node_problem("overlay", node, what, error, "see shoal wireguard", part="wireguard")
    # A node whose absence is planned is not expected to respond.
    for node, others in _find_broken_paths(
        {key: node for key, node in ready.items() if node.away_until <= now}, usages
    ):
        hint = f"check that firewalls allow UDP port {port} between these nodes, in both directions"
        if config is None:
            hint += _nat_hint([member for member in ready.values() if member.shown_name in (node.shown_name, *others)])
        elif config.phase >= Phase.USED:
            hint += f", and all packets that arrive on {LINK}"
        yield node_problem(
            "overlay",
            node,
            f"Node {node.shown_name} is unreachable on overlay networks from {format_names(others)}",
            "probes over VXLAN get no response, so containers on these nodes cannot reach each other",
            hint,
        )
    yield from _mtu_problems(view, ready, usages)


def _nat_hint(nodes: Collection[Node]) -> str:
    """Empty unless the managers see one of these workers at another address than it advertises."""
    for node in nodes:
        described = node.description
        if described is None or node.manager_status is not None or described.data_path_addr:
            continue
        if described.advertised_host not in ("", node.status.addr):
            return f". {node.shown_name} seems to be behind NAT, which needs shoal wireguard on"
    return ""


def _mtu_problems(view: View, ready: Mapping[str, Node], usages: Mapping[str, NodeUsage]) -> Iterator[Problem]:
    mtus = {node.id: node.description.data_path_mtu for node in ready.values() if node.description is not None}
    # An MTU of 0 means that the node has reported none.
    reporter = min(filter(mtus.get, mtus), key=mtus.__getitem__, default="")
    if not reporter:
        return
    mtu, cause = (
        mtus[reporter],
        _find_narrow_node(ready, [usages[key] for key in usages if mtus.get(key) == mtus[reporter]]),
    )
    node = cause or ready[reporter]
    # A network whose MTU the user has set does not follow the path MTU.
    adapting = any(OPTION_MTU not in network.spec.driver_configuration.options for network in view.all(SwarmNetwork))
    hint = f"raise the MTU between the nodes, or create the networks with --opt {OPTION_MTU}={mtu}"
    if adapting and mtu < PATH_MTU_MIN:
        yield node_problem(
            "mtu",
            node,
            f"The path MTU of {node.shown_name} is below {PATH_MTU_MIN}",
            f"it is about {mtu}, and overlay networks do not adapt so far, so large packets are lost",
            hint,
        )
    elif adapting and cause is not None and mtu < BETWEEN_HOSTS:
        what, why = f"Node {node.shown_name} lowers the MTU of overlay networks", f"its path MTU is {mtu}"
        yield node_problem("low-mtu", node, what, why, hint)
    for network in view.all(SwarmNetwork):
        if network.pool6 is not None and inner_mtu(network.spec, mtu) < MTU_MIN:
            yield node_problem(
                "mtu",
                node,
                f"The path MTU of {node.shown_name} is too small for the network {network.spec.name}",
                f"it is {mtu}, and IPv6 needs {MTU_MIN} inside the tunnel, so large packets are lost",
                "raise the MTU between the nodes, or use a network without IPv6",
                part=network.id,
            )


def _find_narrow_node(nodes: Mapping[str, Node], usages: Collection[NodeUsage]) -> Node | None:
    """The one node at the end of all narrowest paths. A low MTU on all paths, or between sites, has none."""
    named = {address for usage in usages for address in usage.network.narrowest}
    return next((node for node in nodes.values() if {underlay_address_of(node)} == named), None)


def format_names(names: Collection[str]) -> str:
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return ", ".join(sorted(names)[:NAMED_MAX]) + more


def _find_broken_paths(nodes: Mapping[str, Node], usages: Mapping[str, NodeUsage]) -> Iterator[tuple[Node, list[str]]]:
    """Each broken path once, at the end that has more of them, with the names of the other ends."""
    by_address = {underlay_address_of(node): node.id for node in nodes.values()}
    ends: dict[str, set[str]] = {}
    for node_id in nodes.keys() & usages.keys():
        for other in filter(None, map(by_address.get, usages[node_id].unreachable)):
            ends.setdefault(node_id, set()).add(other)
            ends.setdefault(other, set()).add(node_id)
    # The node with the most broken paths is the likely cause, so it gets them, and the other ends do not.
    for node_id in sorted(ends, key=lambda end: (len(ends[end]), nodes[end].shown_name), reverse=True):
        if others := ends[node_id] - {node_id}:
            yield nodes[node_id], sorted(nodes[other].shown_name for other in others)
        for other in others:
            ends[other].discard(node_id)
