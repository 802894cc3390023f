"""The WireGuard link of an added node: a new swarm's settings, and the trial in both directions."""

import contextlib
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from api.client.client import Client
from api.errors import Conflict, InvalidArgument
from api.types.debug import NodeCheck
from api.types.system import SystemInfo
from api.types.wireguard import (
    PORT,
    SUBNET,
    WireGuardChange,
    WireGuardStatus,
    check_port,
    checked_subnet,
    firewall_hint,
    is_part_of,
)
from cli.swarm import wireguard
from cli.swarm.common.polling import Poll
from cli.swarm.nodes import swarm
from cli.swarm.nodes.facts import Facts

RECHECK_S: Final = 20.0
"""Until the nodes have repeated a failed check, and reported the result."""


def check_choice(change: WireGuardChange, present: WireGuardStatus, *, is_new: bool) -> None:
    """Raises InvalidArgument. An existing swarm accepts its own values, so that a command can be repeated."""
    if is_new:
        checked_subnet(change.subnet or SUBNET)
        check_port(change.port or PORT)
    elif change.port not in (0, present.port) or change.subnet not in ("", present.subnet):
        raise InvalidArgument("--wireguard-port and --wireguard-subnet apply only to a new swarm with WireGuard")


def check_subnet(subnet: str, host: str, ssh_client: str, facts: Facts, *, checks_routes: bool = True) -> None:
    """Raises Conflict if a host that is not yet a node needs addresses of the tunnel's subnet."""
    if use := _use_of(IPv4Network(subnet), ssh_client, facts, checks_routes=checks_routes):
        raise Conflict(
            f"cannot add {host}, and nothing was changed: {use} WireGuard's subnet {subnet}. Choose another with "
            "--wireguard-subnet, or for an existing swarm with shoal wireguard off and on --subnet"
        )


def _use_of(subnet: IPv4Network, ssh_client: str, facts: Facts, *, checks_routes: bool) -> str:
    """The beginning of a sentence that ends with the subnet. Empty if the host does not need it."""
    users = {address: f"its address {address}" for address in facts.addresses.split()}
    users[ssh_client] = f"your SSH connection comes from {ssh_client}, which"
    for address, description in users.items():
        with contextlib.suppress(ValueError):  # IPv6, or unknown
            if IPv4Address(address) in subnet:
                return f"{description} is in"
    if not checks_routes:
        return ""
    for destination in facts.routes.split():
        with contextlib.suppress(ValueError):  # the node repeats this check before it takes the subnet
            if is_part_of(subnet, IPv4Network(destination)):
                return f"its network {destination} contains"
    return ""


def find_lasting_fault(manager: Client, node_id: str, timeout_s: int) -> str:
    """For a node that had joined before: its fault may be the result of a check from before a repair."""
    poll = Poll(min(RECHECK_S, timeout_s), swarm.POLL_S)
    while True:
        fault = find_fault(manager, node_id, timeout_s)
        if not fault or poll.expired:
            return fault
        poll.pause()


def find_fault(manager: Client, node_id: str, timeout_s: int) -> str:
    """Waits for the node's checks of the other nodes, and for the manager's check of it. Empty if they pass."""
    fault = ""

    def list_missing() -> list[str]:
        nonlocal fault
        status = wireguard.status_of(manager)
        node = next((node for node in status.nodes if node.node_id == node_id), None)
        if node is not None and node.error:
            fault = node.error
            return []
        if node is None or node.state != "ready":
            return ["WireGuard"]
        # The node's own checks also pass behind a firewall that accepts only responses.
        responds = _is_reachable(manager, node_id, node.address)
        if responds is None:
            return ["its response through WireGuard"]
        if not responds:
            fault = f"it does not respond to the manager: {firewall_hint(status.port)}"
        return []

    swarm.wait(list_missing, timeout_s)
    return fault


def _is_reachable(manager: Client, node_id: str, address: str) -> bool | None:
    """None while the manager's check has no result. True if it makes none: of itself, without a link, or in an earlier
    release."""
    if manager.get("/info", SystemInfo).swarm.node_id == node_id:
        return True
    check = manager.get("/debug/node", NodeCheck)
    if check.wireguard_peers is None or check.wireguard_error:
        return True
    return check.wireguard_peers.get(address)
