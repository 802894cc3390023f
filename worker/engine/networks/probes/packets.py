"""The wire format of probes. Pure.

A probe is an ICMP echo request for the overlay's gateway address, inside VXLAN (RFC 7348). Every node has that address
on the overlay's bridge, so the kernel of the receiving node responds, whatever its daemon and its containers do. The
source is the address of a local endpoint, because the other node knows the way back only to those.

A notice of the ring has the form of a reply, with the token 0 and a text after it. So it reaches the same socket, and
a node of an earlier release ignores it as the reply to no probe.
"""

import struct
from functools import lru_cache
from ipaddress import IPv4Address
from typing import NamedTuple

from api.rules.network.ipam import mac_of
from worker.engine.networks.probes.ring import Notice

BROADCAST = b"\xff" * 6
ECHO_ID = 0x5348
"""The ICMP identifier of all probes."""
FRAME_MAX = 512
"""Bytes that are read of a frame; enough for a notice with IPv6 addresses."""
_NOTICE_TOKEN = 0
_WATCH, _ALARM = "watch", "alarm"
_VXLAN_HAS_VNI = 0x08000000
_IPV4, _ICMP, _ECHO_REQUEST, _ECHO_REPLY = 0x0800, 1, 8, 0
_ETHERNET_BYTES, _IP_BYTES, _IP6_BYTES, _UDP_BYTES, _ICMP_BYTES = 14, 20, 40, 8, 8
_PAYLOAD = struct.Struct("!Q")

REPLY_FILTER = (
    (0x28, 0, 0, 12),  # load the EtherType
    (0x15, 0, 7, _IPV4),
    (0x30, 0, 0, 23),  # load the IP protocol
    (0x15, 0, 5, _ICMP),
    (0x30, 0, 0, 34),  # load the ICMP type
    (0x15, 0, 3, 0),
    (0x28, 0, 0, 38),  # load the ICMP identifier
    (0x15, 0, 1, ECHO_ID),
    (0x06, 0, 0, FRAME_MAX),  # accept
    (0x06, 0, 0, 0),  # reject
)
"""A classic BPF program that accepts only replies to probes: (code, jump if true, jump if false, operand)."""


class Reply(NamedTuple):
    token: int
    mac: bytes
    """Of the bridge that has responded."""


def request(vni: int, source: str, gateway: str, mac: bytes, token: int) -> bytes:
    """The UDP payload of a probe.

    Args:
        mac: of the other node's bridge; BROADCAST if it is unknown.
        token: a random 64-bit number that the reply repeats.
    """
    return _wrap_in_vxlan(vni, source, mac, _encode_echo(_ECHO_REQUEST, source, gateway, _PAYLOAD.pack(token)))


def encode_notice(vni: int, source: str, gateway: str, mac: bytes, content: Notice) -> bytes:
    """The UDP payload of a notice. The arguments are those of `request`."""
    text = " ".join((_ALARM if content.alarm else _WATCH, content.sender, *content.watched)).encode()
    if len(text) % 2:  # for the checksum
        text += b" "
    # From the gateway, because `drop_replies` matches that address.
    return _wrap_in_vxlan(
        vni, source, mac, _encode_echo(_ECHO_REPLY, gateway, gateway, _PAYLOAD.pack(_NOTICE_TOKEN) + text)
    )


def _encode_echo(kind: int, source: str, destination: str, payload: bytes) -> bytes:
    """An IP packet with an ICMP echo message."""
    icmp = _with_checksum(struct.pack("!BBHHH", kind, 0, 0, ECHO_ID, 0) + payload, at=2)
    header = struct.pack("!BBHHHBBH", 0x45, 0, _IP_BYTES + len(icmp), 0, 0, 64, _ICMP, 0)
    return _with_checksum(header + _pack_address(source) + _pack_address(destination), at=10) + icmp


def _wrap_in_vxlan(vni: int, source: str, mac: bytes, packet: bytes) -> bytes:
    ethernet = mac + _packed_mac(source) + struct.pack("!H", _IPV4)
    return struct.pack("!II", _VXLAN_HAS_VNI, vni << 8) + ethernet + packet


# Parsing an address takes longer than all the rest of a probe, and a node uses the same few all the time.
@lru_cache(maxsize=256)
def _pack_address(address: str) -> bytes:
    return IPv4Address(address).packed


@lru_cache(maxsize=256)
def _packed_mac(address: str) -> bytes:
    return bytes.fromhex(mac_of(IPv4Address(address)).replace(":", ""))


def pad_probe(probe: bytes, size: int, *, ipv6: bool) -> bytes:
    """A probe whose packet between the nodes has `size` bytes. The padding follows the inner IP packet, so the reply
    stays small."""
    return probe.ljust(size - (_IP6_BYTES if ipv6 else _IP_BYTES) - _UDP_BYTES, b"\0")


def reply(frame: bytes) -> Reply | Notice | None:
    """Parse a frame that has passed REPLY_FILTER; None if it is malformed."""
    start = _ETHERNET_BYTES + _IP_BYTES + _ICMP_BYTES
    if len(frame) < start + _PAYLOAD.size:
        return None
    (token,) = _PAYLOAD.unpack_from(frame, start)
    if token != _NOTICE_TOKEN:
        return Reply(token, frame[6:12])
    words = frame[start + _PAYLOAD.size :].decode(errors="replace").split()
    if len(words) < 2 or words[0] not in (_WATCH, _ALARM):
        return None
    return Notice(words[1], tuple(words[2:]), alarm=words[0] == _ALARM)


def drop_replies(link: str, gateway: str) -> str:
    """nft commands for an overlay's namespace: replies do not reach the container whose address the probe used."""
    return "\n".join(
        (
            "add table netdev shoal_probes",
            "delete table netdev shoal_probes",
            "table netdev shoal_probes {",
            f'  chain ingress {{ type filter hook ingress device "{link}" priority 0; policy accept;',
            f"    ip saddr {IPv4Address(gateway)} icmp type echo-reply icmp id {ECHO_ID} drop",
            "  }",
            "}",
        )
    )


def _with_checksum(data: bytes, *, at: int) -> bytes:
    """Insert the Internet checksum (RFC 1071). `data` has an even length."""
    checksum = -int.from_bytes(data, "big") % 0xFFFF
    return data[:at] + checksum.to_bytes(2, "big") + data[at + 2 :]
