"""How nodes reach each other on the peer channel. Pure."""

from api.types.objects import Node
from api.types.peers import PeerAddress
from manager.spec.underlay import tunnel_address


def address_of(node: Node) -> PeerAddress:
    return PeerAddress(node_id=node.id, addr=tunnel_address(node) or node.status.addr)
