"""The list of all nodes' addresses, which a node with a firewall gets from the leader. Pure."""

import zlib
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address


def normalize(texts: Iterable[str]) -> list[str]:
    """Sorted, and only IP addresses: nodes choose these texts, and they become part of other nodes' rules."""
    addresses = set()
    for text in texts:
        with suppress(ValueError):
            address = ip_address(text.partition("%")[0])
            if not address.is_unspecified:
                addresses.add(str(address))
    return sorted(addresses)


def digest_of(addresses: Iterable[str]) -> int:
    """Of a result of `normalize`."""
    return zlib.crc32(" ".join(addresses).encode())
