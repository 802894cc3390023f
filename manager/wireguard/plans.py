"""Each node's address and peers, and whether the swarm may enter its next phase. Pure."""

import hashlib
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network, ip_address
from typing import Final

from msgspec.structs import replace

from api.errors import Conflict
from api.rules.network import pools
from api.types.objects import Node, NodeState, WireGuardConfig
from api.types.wireguard import (
    CONFIG_ID,
    Phase,
    WireGuardMember,
    WireGuardNode,
    WireGuardPeer,
    WireGuardPlan,
    WireGuardReport,
    WireGuardStatus,
    firewall_hint,
)
from manager.spec.underlay import outer_address
from manager.store.view import View

NAMED_MAX: Final = 5


def config_of(view: View) -> WireGuardConfig | None:
    return view.get(WireGuardConfig, CONFIG_ID)


def report_of(node: Node) -> WireGuardReport:
    return (node.description and node.description.wireguard) or WireGuardReport()


def with_member(node: Node, config: WireGuardConfig | None, nodes: Iterable[Node]) -> Node:
    """In the swarm's phase, with the address that it has or a new one. Raises Conflict if none is free."""
    if config is None or _has_earlier_plan(node, config):
        return replace(node, wireguard=None)
    address = node.wireguard.address if node.wireguard is not None else _free_address(config, node, nodes)
    return replace(node, wireguard=WireGuardMember(address=address, phase=config.phase))


def _has_earlier_plan(node: Node, config: WireGuardConfig) -> bool:
    """Whether the node still reports on the last time that WireGuard was on.

    An error does not name its plan, and the swarm is off before the nodes have applied that. So a node gets its first
    plan only after it has withdrawn its report. Later phases do not wait, because a node without a plan accepts plain
    VXLAN. Nor does turning off, which a node that cannot remove its link must not block.
    """
    is_starting = config.enabled and config.phase is Phase.PREPARED
    return is_starting and node.wireguard is None and report_of(node) != WireGuardReport()


def _free_address(config: WireGuardConfig, node: Node, nodes: Iterable[Node]) -> str:
    """The search starts at a hash of the ID, so that a removed node's address is rarely reused."""
    subnet = IPv4Network(config.subnet)
    used = {other.wireguard.address for other in nodes if other.wireguard}
    count = subnet.num_addresses - 2  # without the network and broadcast addresses
    start = int.from_bytes(hashlib.sha256(node.id.encode()).digest()[:4])
    for step in range(count):
        address = str(subnet[1 + (start + step) % count])
        if address not in used:
            return address
    raise Conflict(f"WireGuard's subnet {subnet} has no free address")


def peer_relevant_state(node: Node | None) -> object:
    """What the other nodes' plans depend on."""
    if node is None or node.wireguard is None:
        return None
    report, behind_nat = report_of(node), _is_behind_nat(node)
    silent = report.silent if behind_nat else None
    for_relay = bool(report.error), silent
    return node.wireguard, report.public_key, behind_nat, outer_address(node), _readiness_of(node), for_relay


def _readiness_of(node: Node) -> tuple[bool, int | None]:
    away_until = node.away_until if node.manager_status is not None else None
    return _is_ready(node), away_until


def _is_ready(node: Node) -> bool:
    return node.status.state is NodeState.READY


def _is_behind_nat(node: Node) -> bool:
    """Managers must be reachable, and so must an address that the user has chosen."""
    chosen = node.description is not None and node.description.data_path_addr
    return report_of(node).behind_nat and node.manager_status is None and not chosen


def check_promotion(node: Node) -> None:
    """Raises Conflict for a worker behind NAT. One that advertises its public address may have it forwarded, as hosts
    in a cloud do."""
    advertised = node.description.advertised_host if node.description is not None else ""
    if _is_behind_nat(node) and advertised not in ("", node.status.addr):
        raise Conflict(
            f"node {node.shown_name} is behind NAT, so it cannot be a manager: the managers see it as "
            f"{node.status.addr}, and would connect to {advertised}. If an address does lead to it, make it leave, "
            "and join again with that address in --advertise-addr and --data-path-addr"
        )


def _list_members(view: View) -> list[Node]:
    return [other for other in view.all(Node) if other.wireguard is not None and report_of(other).public_key]


def _choose_relay(members: Sequence[Node]) -> Node | None:
    """A manager that announces its stop hands over while it still forwards, and does not take over on its return.
    One whose link has failed, or that nodes behind NAT do not reach, cannot relay."""
    managers = [member for member in members if member.manager_status is not None]
    behind_nat = [member for member in members if _is_behind_nat(member) and _is_ready(member)]

    def rank(manager: Node) -> tuple[bool, bool, int, int, str]:
        cut_off = sum(_tunnel_address(manager) in report_of(node).silent for node in behind_nat)
        return not _is_ready(manager), bool(report_of(manager).error), cut_off, manager.away_until, manager.id

    return min(managers, key=rank, default=None)


def is_relay(view: View, node_id: str) -> bool:
    """False while no node is behind NAT."""
    members = _list_members(view)
    if not any(map(_is_behind_nat, members)):
        return False
    relay = _choose_relay(members)
    return relay is not None and relay.id == node_id


def _needs_relay(one: Node, other: Node) -> bool:
    """A node behind NAT reaches the managers and public addresses. The result is the same for both nodes."""
    if one.manager_status is not None or other.manager_status is not None:
        return False
    direct = [node for node in (one, other) if not _is_behind_nat(node)]
    return not direct or (len(direct) == 1 and not _is_public(outer_address(direct[0])))


def _is_public(address: str) -> bool:
    try:
        return ip_address(address).is_global
    except ValueError:
        return False


def plan_of(view: View, node: Node) -> WireGuardPlan:
    config, cluster = config_of(view), view.cluster()
    if config is None or node.wireguard is None:
        return WireGuardPlan()
    members = _list_members(view)
    others = [member for member in members if member.id != node.id]
    relay = _choose_relay(members)
    relayed = [_tunnel_address(other) for other in others if _needs_relay(node, other)]
    peers: dict[str, WireGuardPeer] = {}
    for other in reversed(others):  # a node that claims another's key does not displace it
        if _tunnel_address(other) in relayed:
            continue
        addresses = [_tunnel_address(other)]
        if other is relay:
            addresses += relayed
        public_key = report_of(other).public_key
        endpoint = "" if _is_behind_nat(other) else outer_address(other)
        peers[public_key] = WireGuardPeer(public_key=public_key, endpoint=endpoint, addresses=addresses)
    check: dict[str, str] = {}
    detail = ""
    if config.enabled and config.phase is Phase.PREPARED:
        check = {_tunnel_address(other): other.shown_name for other in others if _is_ready(other)}
        # The node confirms that every other node responds, so other peers need a new confirmation.
        detail = hashlib.sha256(repr((peers, check)).encode()).hexdigest()[:12]
    return WireGuardPlan(
        phase=node.wireguard.phase,
        version=f"{node.wireguard.phase.name}{detail}",
        address=f"{node.wireguard.address}/{IPv4Network(config.subnet).prefixlen}",
        endpoint=outer_address(node),
        port=config.port,
        data_port=(cluster.wire.port if cluster is not None else 0) or pools.PORT,
        peers=list(peers.values()),
        check=check,
        checks_routes=config.checks_routes,
    )


def _tunnel_address(node: Node) -> str:
    assert node.wireguard is not None
    return node.wireguard.address


def _describe_node_state(view: View, config: WireGuardConfig, node: Node) -> str:
    report = report_of(node)
    if not _is_ready(node):
        return "down"
    if node.wireguard is None:  # its report, if any, is about an earlier plan
        return "pending"
    if report.error:
        return "failed"
    if node.wireguard.phase is not config.phase:
        return "pending"
    checking = config.enabled and config.phase is Phase.PREPARED
    version = plan_of(view, node).version if checking else config.phase.name
    return "ready" if report.applied == version else "pending"


def next_phase(view: View, config: WireGuardConfig) -> Phase:
    """One step towards the setting, once all nodes that are up have applied the present phase. A node whose link has
    failed does not keep WireGuard on."""
    if config.enabled and config.phase is Phase.ENFORCED:
        return config.phase
    done = ("ready", "down") if config.enabled else ("ready", "down", "failed")
    states = [_describe_node_state(view, config, node) for node in view.all(Node)]
    if all(state in done for state in states) and set(states) != {"down"}:
        return Phase(config.phase + (1 if config.enabled else -1))
    return config.phase


def _silent_peers(view: View, node: Node) -> list[str]:
    """The names of the nodes that are up, and do not respond to this one through the tunnel."""
    silent = report_of(node).silent
    if not silent:
        return []
    return sorted(
        other.shown_name for other in _list_members(view) if _is_ready(other) and _tunnel_address(other) in silent
    )


def _is_unreached(view: View, node: Node) -> bool:
    """Whether it responds to none of the nodes that are up. Its own checks pass if its firewall accepts only responses.
    A node whose own link has failed makes no checks."""
    others = [other for other in _list_members(view) if other.id != node.id and _is_ready(other)]
    reports = [report for report in map(report_of, others) if not report.error]
    return bool(reports) and all(_tunnel_address(node) in report.silent for report in reports)


def _node_status(view: View, config: WireGuardConfig, node: Node) -> WireGuardNode:
    """A node is shown as ready only once its tunnels have carried traffic."""
    state = _describe_node_state(view, config, node)
    error = report_of(node).error if node.wireguard is not None else ""
    if state == "ready" and (silent := _silent_peers(view, node)):
        state, error = "failed", f"no response from {', '.join(silent[:NAMED_MAX])}: {firewall_hint(config.port)}"
    elif state == "ready" and report_of(node).checking:
        state = "pending"
    elif state == "ready" and _is_unreached(view, node):
        state, error = "failed", f"it responds to no other node: {firewall_hint(config.port)}"
    return WireGuardNode(
        node_id=node.id,
        node=node.shown_name,
        address=node.wireguard.address if node.wireguard is not None else "",
        endpoint=outer_address(node),
        behind_nat=_is_behind_nat(node),
        state=state,
        error=error,
    )


def status_of(view: View) -> WireGuardStatus:
    if (config := config_of(view)) is None:
        return WireGuardStatus()
    nodes = [_node_status(view, config, node) for node in sorted(view.all(Node), key=lambda node: node.shown_name)]
    is_on = config.phase is Phase.ENFORCED and all(
        _describe_node_state(view, config, node) != "pending" for node in view.all(Node)
    )
    relay = _choose_relay(_list_members(view)) if any(node.behind_nat for node in nodes) else None
    if not config.enabled:
        state = "turning off"
    elif is_on:
        state = "on"
    else:
        state = "turning on"
    return WireGuardStatus(
        state=state,
        phase=config.phase.name.lower() if config.phase else "",
        subnet=config.subnet,
        port=config.port,
        checks_routes=config.checks_routes,
        relay=relay.shown_name if relay is not None else "",
        nodes=nodes,
    )
