"""The keys for the nodes on an encrypted network. Pure.

Every node makes its own secrets and reports them to the managers (docs/adr/0008). A node gets only the keys of packets
to itself, derived from the others' secrets. So it can read no packets to other nodes, and a removed node's knowledge is
of no use.
"""

from collections.abc import Collection, Iterable

import msgspec

from api.rules.network.esp import is_requested, pair_key
from api.types.dataplane import Overlay, OverlayKey
from api.types.objects import Node, SendingKey, SwarmNetwork


def is_encrypted(network: SwarmNetwork) -> bool:
    return is_requested(network.spec.driver_configuration.options)


def keys_of(node: Node | None) -> list[SendingKey]:
    described = node.description if node is not None else None
    return described.encryption.keys if described is not None and described.encryption is not None else []


def may_hear(node: Node) -> bool:
    """Whether a node can be sent encrypted networks: an older version would send in clear."""
    return node.description is not None and node.description.encryption is not None


def with_keys(overlay: Overlay, node: Node, others: Iterable[tuple[str, Node]], addresses: Collection[str]) -> Overlay:
    """An encrypted network as seen by `node`.

    Args:
        others: all nodes with their underlay addresses.
        addresses: the addresses of nodes with tasks on the network.
    """
    local = overlay.local
    keys = [
        OverlayKey(node=address, spi=key.spi, key=pair_key(key.secret, address, local))
        for address, other in others
        if address in addresses and address != local and ":" not in address + local  # keys are for IPv4
        for key in keys_of(other)
    ]
    keys.sort(key=lambda key: (key.node, key.spi))
    known = [key.spi for key in keys_of(node)]
    return msgspec.structs.replace(overlay, encrypted=True, keys=keys, known=known)
