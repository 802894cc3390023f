"""A node's address for overlay traffic. Pure."""

from api.types.objects import Node
from api.types.wireguard import Phase
from base.hostport import host_of


def underlay_address_of(node: Node) -> str:
    """Where the other nodes send a node's overlay packets."""
    return tunnel_address(node) or outer_address(node)


def tunnel_address(node: Node) -> str:
    """Empty unless traffic goes through WireGuard."""
    return node.wireguard.address if node.wireguard is not None and node.wireguard.phase >= Phase.USED else ""


def outer_address(node: Node) -> str:
    if node.description is not None and node.description.data_path_addr:
        return node.description.data_path_addr
    advertised = host_of(node.manager_status.addr) if node.manager_status is not None else ""
    return advertised or node.status.addr
