"""Encrypted overlays: the key for a pair of nodes from the sender's secret, and the growth of packets.

ESP in transport mode with `rfc4106(gcm(aes))`, keys of 128 bits and four bytes of salt (RFC 4106). docs/adr/0008
explains why no nonce is ever used twice with a key.
"""

import hashlib
from collections.abc import Mapping

SECRET_BYTES = 32
KEY_BYTES = 20
OVERHEAD_BYTES = 34
"""Of a full packet: header 8, initial value 8, trailer 2, check value 16. Nothing is padded: the packet's inner part is
then a multiple of four bytes (1,416 of payload, 30 of Ethernet, VXLAN and UDP, 2 of trailer)."""
OPTION = "encrypted"


def is_requested(options: Mapping[str, str]) -> bool:
    """Whether a network's driver options ask for encryption; `--opt encrypted` alone does."""
    return options.get(OPTION, "false").lower() not in ("false", "0")


def direction_name(sender: str, receiver: str) -> str:
    """The name of a direction between two nodes, by their underlay addresses."""
    return f"{sender}>{receiver}"


def pair_key(secret: bytes, sender: str, receiver: str) -> bytes:
    """Key and salt for traffic from the owner of `secret`, at `sender`, to `receiver`. Does not reveal the secret."""
    name = direction_name(sender, receiver).encode()
    return hashlib.blake2b(name, key=secret, person=b"shoal overlay", digest_size=KEY_BYTES).digest()
