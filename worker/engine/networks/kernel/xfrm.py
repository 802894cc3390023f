"""The kernel's IPsec messages that encrypted overlays need, to bytes and back. Pure.

A *state* is a key for one direction between two hosts, found by the receiver's address and its SPI. A *policy* says of
which packets what is asked. All packets of encrypted overlays go to one UDP port of their own, so two policies guard
all of them, in both directions: without a policy for the receiver nothing leaves, and nothing is taken that did not
come by ESP. Source: include/uapi/linux/xfrm.h; ip-xfrm(8). Little- and big-endian: the host's.
"""

import struct
from dataclasses import dataclass, field
from ipaddress import IPv4Address

import msgspec
from msgspec.structs import replace

from worker.engine.networks.kernel.netlink import encode_attribute, parse_attributes

PORT = 4799
"""UDP port for encrypted VXLAN packets; other overlays use 4789."""
ANY = "0.0.0.0"
REQUEST_ID = 0x53686F61
"""Marks the states and policies of this program."""
ALGORITHM, CHECK_BITS = b"rfc4106(gcm(aes))", 128
WINDOW_PACKETS = 1024
"""How late a packet may come."""

NEW_STATE, DELETE_STATE, GET_STATES, DELETE_POLICY, GET_POLICIES, PUT_POLICY = 0x10, 0x11, 0x12, 0x14, 0x15, 0x19
"""Message types."""
_TEMPLATE, _AEAD, _REPLAY = 5, 18, 23
_IN, _OUT = 0, 1
_ALLOW, _BLOCK = 0, 1
_FAMILY, _ESP, _UDP, _TRANSPORT = 2, 50, 17, 0
_ESN = 128
_NO_LIMITS = struct.pack("=8Q", *[(1 << 64) - 1] * 4, 0, 0, 0, 0)
_FOR_A_PEER, _FOR_ALL = 100, 200
"""Priorities; the kernel uses the policy with the lowest."""

# These structs use native alignment, like the C compiler.
_SELECTOR = struct.Struct("@16s16s4sHHHBBBiI")
_STATE = struct.Struct("@56s16s4sB3x16s64s32s12sIIHBBB7x")
_STATE_ID = struct.Struct("@16s4sHBx")
_POLICY = struct.Struct("@56s64s32sIIBBBB4x")
_POLICY_ID = struct.Struct("@56sIB3x")
_TEMPLATE_OF = struct.Struct("@16s4sB3xH2x16sIBBBxIII")


@dataclass(frozen=True)
class State:
    """A key for packets from `sender` to `receiver`. For packets from this host, `sender` is empty: any of its
    addresses matches."""

    receiver: str
    spi: int
    sender: str = ANY
    key: bytes = field(default=b"", compare=False, repr=False)


class Policy(msgspec.Struct, frozen=True):
    """A policy for packets to the port of encrypted overlays.

    Outgoing packets with a receiver are encrypted with the state of this SPI. Other outgoing packets are dropped.
        Incoming
    packets must have been encrypted.
    """

    inward: bool = False
    receiver: str = ANY
    spi: int = 0
    intact: bool = True
    """False for a listed policy that differs from what this program writes."""


GUARDS = frozenset({Policy(), Policy(inward=True)})


def _encode_address(address: str) -> bytes:
    return IPv4Address(address).packed + bytes(12)


def _encode_selector(receiver: str) -> bytes:
    """UDP packets to a host (or all) on the port."""
    port = struct.pack("!HH", PORT, 0xFFFF)
    prefix = 0 if receiver == ANY else 32
    return _SELECTOR.pack(_encode_address(receiver), _encode_address(ANY), port, 0, 0, _FAMILY, prefix, 0, _UDP, 0, 0)


def new_state(state: State) -> bytes:
    """The body of NEW_STATE. Sequence numbers have 64 bits, so they last until the key is replaced."""
    body = _STATE.pack(
        bytes(_SELECTOR.size),
        _encode_address(state.receiver), state.spi.to_bytes(4, "big"), _ESP,
        _encode_address(state.sender), _NO_LIMITS, bytes(32), bytes(12), 0, REQUEST_ID, _FAMILY, _TRANSPORT, 0, _ESN,
    )  # fmt: skip
    algorithm = struct.pack("=64sII", ALGORITHM, 8 * len(state.key), CHECK_BITS) + state.key
    window = struct.pack("=6I", WINDOW_PACKETS // 32, 0, 0, 0, 0, WINDOW_PACKETS)
    return body + encode_attribute(_AEAD, algorithm) + encode_attribute(_REPLAY, window)


def delete_state(state: State) -> bytes:
    return _STATE_ID.pack(_encode_address(state.receiver), state.spi.to_bytes(4, "big"), _FAMILY, _ESP)


def put_policy(policy: Policy) -> bytes:
    """The body of PUT_POLICY, which replaces an earlier policy for the same packets."""
    action = _BLOCK if policy == Policy() else _ALLOW
    priority = _FOR_ALL if policy.receiver == ANY else _FOR_A_PEER
    direction = _IN if policy.inward else _OUT
    body = _POLICY.pack(_encode_selector(policy.receiver), _NO_LIMITS, bytes(32), priority, 0, direction, action, 0, 0)
    if action == _BLOCK:
        return body
    every = 0xFFFFFFFF  # all algorithms: the state names the right one
    template = _TEMPLATE_OF.pack(
        _encode_address(policy.receiver), policy.spi.to_bytes(4, "big"), _ESP, _FAMILY,
        _encode_address(ANY), REQUEST_ID,
        _TRANSPORT, 0, 0, every, every, every,
    )  # fmt: skip
    return body + encode_attribute(_TEMPLATE, template)


def delete_policy(policy: Policy) -> bytes:
    return _POLICY_ID.pack(_encode_selector(policy.receiver), 0, _IN if policy.inward else _OUT)


def read_state(body: bytes) -> State | None:
    """Parse a listed state, without its key; None for another program's state."""
    _, receiver, spi, protocol, sender, _, _, _, _, request, family, _, _, _ = _STATE.unpack_from(body)
    if (protocol, request, family) != (_ESP, REQUEST_ID, _FAMILY):
        return None
    return State(_format_address(receiver), int.from_bytes(spi, "big"), _format_address(sender))


def read_policy(body: bytes) -> Policy | None:
    """Parse a listed policy; None for a policy for other packets."""
    selector, _, _, _, _, direction, _, _, _ = _POLICY.unpack_from(body)
    receiver, _, port, _, _, family, _, _, protocol, _, _ = _SELECTOR.unpack(selector)
    if (family, protocol, port[:2]) != (_FAMILY, _UDP, PORT.to_bytes(2, "big")) or direction not in (_IN, _OUT):
        return None
    (spi,) = struct.unpack("!I", _policy_signature(body)[2][16:20] or bytes(4))
    policy = Policy(direction == _IN, _format_address(receiver), spi)
    return policy if _policy_signature(body) == _policy_signature(put_policy(policy)) else replace(policy, intact=False)


def _policy_signature(policy: bytes) -> tuple[int, int, bytes]:
    """(priority, action, template)."""
    _, _, _, priority, _, _, action, _, _ = _POLICY.unpack_from(policy)
    return priority, action, parse_attributes(policy[_POLICY.size :]).get(_TEMPLATE, b"")


def _format_address(address: bytes) -> str:
    return str(IPv4Address(address[:4]))
