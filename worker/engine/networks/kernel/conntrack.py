"""Deletes tracked flows whose destination has changed or gone.

The kernel sends all datagrams of a UDP flow to the destination of the first datagram. This may be the host itself, if
the port was published only later, or a backend that should get no new flows. So UDP flows are deleted when ports or
backends change. Open TCP connections stay, and end with their peers.

When a peer has gone, all flows to its address are deleted. Its last packets may have been lost, and the kernel
remembers a connection longer than the client does. A client that uses the same port again would be sent to the old
peer.

When a backend's host is dead, the flows that it has never answered are deleted. The client's next SYN then goes to
another backend.

When a dead host's task is given up, its flows are deleted and the TCP sockets at this end are aborted. An idle socket
would otherwise never notice, and a busy one only after 15 minutes.

When a network gets the subnet of an earlier network, the earlier flows are deleted. The new network's rules would let
them pass as established flows.

When the host's NAT rules return after a flush, the flows that began without them are deleted.

Flows are deleted in every namespace that had the backend in its tables. A search reads the flows of all namespaces,
which takes 10 ms with a large table. So the search is left out in namespaces without flows, which are most. Wire
format: include/uapi/linux/netfilter/nfnetlink_conntrack.h.
"""

import errno
import os
import socket
import struct
from collections.abc import Callable, Collection, Iterator
from functools import partial
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network

from worker.engine.networks.kernel import tcpsockets
from worker.engine.networks.kernel.netlink import NESTED, encode_attribute, parse_attributes, parse_messages
from worker.engine.networks.kernel.sysctls import NET

_NETLINK_NETFILTER = 12
_GET, _DELETE = 1 << 8 | 1, 1 << 8 | 2
_ERROR, _DONE = 2, 3
_REQUEST, _ACK, _DUMP = 1, 4, 0x300
_ORIGINAL, _REPLY, _IP, _PROTO, _V4_SOURCE, _V4_TARGET, _NUMBER, _TARGET_PORT = 1, 2, 1, 2, 1, 2, 1, 3
_SOURCE_PORT = 2
_V6_SOURCE, _V6_TARGET, _FILTER, _REPLY_FLAGS, _BY_SOURCE = 3, 4, 25, 2, 1
_STATUS, _SEEN_REPLY, _TRANSLATED = 3, 2, 0x30
_HEADER = struct.Struct("=IHHII")
_RECEIVE_BYTES = 1 << 16
_COUNT = NET / "netfilter/nf_conntrack_count"


def leads_to(entry: bytes, backends: Collection[str], *, udp: bool = False) -> bytes:
    """The original tuple of a flow to one of the backends; empty for any other flow. Pure.

    Args:
        entry: the attributes of one conntrack entry.
        udp: accept only UDP flows.
    """
    whole = parse_attributes(entry)
    original, reply = parse_attributes(whole.get(_ORIGINAL, b"")), parse_attributes(whole.get(_REPLY, b""))
    protocol = parse_attributes(original.get(_PROTO, b"")).get(_NUMBER, b"")
    forward, answering = parse_attributes(original.get(_IP, b"")), parse_attributes(reply.get(_IP, b""))
    target = forward.get(_V4_TARGET) or forward.get(_V6_TARGET, b"")
    answers = answering.get(_V4_SOURCE) or answering.get(_V6_SOURCE, b"")
    if (udp and protocol != bytes((socket.IPPROTO_UDP,))) or len(answers) not in (4, 16) or answers == target:
        return b""
    return whole[_ORIGINAL] if str(ip_address(answers)) in backends else b""


def leads_to_port(entry: bytes, ports: Collection[int]) -> bytes:
    """The original tuple of a UDP flow to one of the ports; empty for any other flow. Pure.

    Args:
        entry: the attributes of one conntrack entry.
    """
    whole = parse_attributes(entry)
    ends = parse_attributes(parse_attributes(whole.get(_ORIGINAL, b"")).get(_PROTO, b""))
    port = int.from_bytes(ends.get(_TARGET_PORT, b""), "big")
    return whole[_ORIGINAL] if ends.get(_NUMBER) == bytes((socket.IPPROTO_UDP,)) and port in ports else b""


def tuple_if_within(entry: bytes, subnet: IPv4Network | IPv6Network) -> bytes:
    """The original tuple of a flow that begins or ends in the subnet; empty for any other flow. Pure.

    Args:
        entry: the attributes of one conntrack entry.
    """
    if subnet.network_address.packed[: subnet.prefixlen // 8] not in entry:
        return b""  # quick, because a busy host has many thousand flows
    whole = parse_attributes(entry)
    for tuple_ in (whole.get(_ORIGINAL, b""), whole.get(_REPLY, b"")):
        ends = parse_attributes(parse_attributes(tuple_).get(_IP, b""))
        if any(len(end) in (4, 16) and ip_address(end) in subnet for end in ends.values()):
            return whole.get(_ORIGINAL, b"")
    return b""


def forget_backends(backends: Collection[str]) -> int:
    """Delete the UDP flows to these addresses, in the calling thread's namespace. Blocking. Returns the number of
    flows.

    Raises OSError when the kernel has no connection tracking.
    """
    return sum(
        _delete_flows(partial(leads_to, backends=theirs, udp=True), family)
        for family, theirs in _group_by_family(backends)
    )


def forget_unanswered(backends: Collection[str]) -> int:
    """Delete the flows to these addresses that have had no response, in the calling thread's namespace. Blocking.
    Returns the number of flows.

    Raises OSError when the kernel has no connection tracking.
    """

    def select_flow(entry: bytes) -> bytes:
        return b"" if _status_of(entry) & _SEEN_REPLY else leads_to(entry, backends)

    return sum(_delete_flows(select_flow, family) for family, _ in _group_by_family(backends))


def forget_ended(addresses: Collection[str]) -> int:
    """Delete all flows to these unused addresses, in the calling thread's namespace. Blocking. Returns the number of
    flows.

    Raises OSError when the kernel has no connection tracking.
    """
    count = 0
    for family, ended in _group_by_family(addresses):
        # One search for all addresses, because each search reads the flows of all namespaces.
        which = _reply_source_filter(*ended) if len(ended) == 1 else b""
        count += _delete_flows(partial(leads_to, backends=ended), family, which)
    return count


def abort_connections(addresses: Collection[str]) -> int:
    """End the connections to these addresses, directly or through NAT, in the calling thread's namespace. Blocking.
    Returns the number of flows.

    Raises OSError when the kernel has no connection tracking.
    """
    connections: list[tcpsockets.Connection] = []

    def select_flow(entry: bytes) -> bytes:
        whole = parse_attributes(entry)
        answering = parse_attributes(parse_attributes(whole.get(_REPLY, b"")).get(_IP, b""))
        if (answering.get(_V4_SOURCE) or answering.get(_V6_SOURCE)) not in packed:
            return b""
        original = parse_attributes(whole[_ORIGINAL])
        ends, ports = parse_attributes(original[_IP]), parse_attributes(original[_PROTO])
        if ports[_NUMBER] == bytes((socket.IPPROTO_TCP,)):
            source, target = (ends.get(_V4_SOURCE) or ends[_V6_SOURCE]), (ends.get(_V4_TARGET) or ends[_V6_TARGET])
            connections.append(tcpsockets.Connection(source, ports[_SOURCE_PORT], target, ports[_TARGET_PORT]))
        return whole[_ORIGINAL]

    packed = {ip_address(address).packed for address in addresses}
    count = sum(_delete_flows(select_flow, family) for family, _ in _group_by_family(addresses))
    tcpsockets.abort(connections)
    return count


def _status_of(entry: bytes) -> int:
    return int.from_bytes(parse_attributes(entry).get(_STATUS, b""), "big")


def _group_by_family(addresses: Collection[str]) -> Iterator[tuple[int, set[str]]]:
    """The addresses or subnets of each family; families without any are left out."""
    for family, six in ((socket.AF_INET, False), (socket.AF_INET6, True)):
        if theirs := {address for address in addresses if (":" in address) == six}:
            yield family, theirs


def _reply_source_filter(address: str) -> bytes:
    """A filter for flows that are answered from this address, so that the kernel lists no others. Kernels before Linux
    5.8 ignore the filter."""
    kind = _V6_SOURCE if ":" in address else _V4_SOURCE
    ends = encode_attribute(_IP | NESTED, encode_attribute(kind, ip_address(address).packed))
    return encode_attribute(_REPLY | NESTED, ends) + encode_attribute(
        _FILTER | NESTED, encode_attribute(_REPLY_FLAGS, struct.pack("=I", _BY_SOURCE))
    )


def forget_udp(ports: Collection[int], family: int, *, untranslated: bool = False) -> int:
    """Delete the UDP flows of a family (AF_INET, AF_INET6) to these ports on any address, in the calling thread's
    namespace. Blocking. Returns the number of flows.

    Args:
        untranslated: keep the flows that a NAT rule has translated.

    Raises OSError when the kernel has no connection tracking.
    """

    def select_flow(entry: bytes) -> bytes:
        return b"" if untranslated and _status_of(entry) & _TRANSLATED else leads_to_port(entry, ports)

    return _delete_flows(select_flow, family)


def tuple_if_unmasqueraded(entry: bytes, subnets: Collection[IPv4Network | IPv6Network]) -> bytes:
    """The original tuple of a flow from one of the subnets without NAT and without a response; empty for any other
    flow. Pure."""
    if _status_of(entry) & (_SEEN_REPLY | _TRANSLATED):
        return b""
    original = parse_attributes(entry).get(_ORIGINAL, b"")
    ends = parse_attributes(parse_attributes(original).get(_IP, b""))
    source = ends.get(_V4_SOURCE) or ends.get(_V6_SOURCE)
    return original if source and any(ip_address(source) in subnet for subnet in subnets) else b""


def forget_unmasqueraded(subnets: Collection[str]) -> int:
    """Delete the flows of `tuple_if_unmasqueraded`, in the calling thread's namespace. Blocking. Returns the number of
    flows.

    Raises OSError when the kernel has no connection tracking.
    """
    return sum(
        _delete_flows(partial(tuple_if_unmasqueraded, subnets=list(map(ip_network, theirs))), family)
        for family, theirs in _group_by_family(subnets)
    )


def forget_subnets(subnets: Collection[str]) -> int:
    """Delete the flows from and to these subnets, in the calling thread's namespace. Blocking. Returns the number of
    flows.

    Raises OSError when the kernel has no connection tracking.
    """
    count = 0
    for family, theirs in _group_by_family(subnets):
        ended = [ip_network(subnet) for subnet in theirs]

        def select_flow(entry: bytes, ended: Collection[IPv4Network | IPv6Network] = ended) -> bytes:
            return next(filter(None, (tuple_if_within(entry, subnet) for subnet in ended)), b"")

        count += _delete_flows(select_flow, family)
    return count


def _delete_flows(chosen: Callable[[bytes], bytes], family: int = socket.AF_INET, which: bytes = b"") -> int:
    """Delete flows. `chosen` returns the original tuple of an entry to delete; `which` has attributes that narrow the
    search."""
    if _COUNT.exists() and _COUNT.read_text().strip() == "0":
        return 0
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETLINK_NETFILTER) as link:
        link.bind((0, 0))
        link.send(_encode_message(_GET, _REQUEST | _DUMP, which, family))
        gone = [original for entry in _read_dump_replies(link) if (original := chosen(entry))]
        for original in gone:
            nested = encode_attribute(_ORIGINAL | NESTED, original)
            link.send(_encode_message(_DELETE, _REQUEST | _ACK, nested, family))
            _check_ack(link.recv(_RECEIVE_BYTES)[_HEADER.size :])
        return len(gone)


def _encode_message(kind: int, flags: int, body: bytes, family: int) -> bytes:
    about = struct.pack("=BBH", family, 0, 0)
    return _HEADER.pack(_HEADER.size + len(about) + len(body), kind, flags, 1, 0) + about + body


def _read_dump_replies(link: socket.socket) -> Iterator[bytes]:
    while True:
        for kind, body in parse_messages(link.recv(_RECEIVE_BYTES)):
            if kind == _DONE:
                return
            if kind == _ERROR:
                _check_ack(body)
                return
            yield body[4:]


def _check_ack(body: bytes) -> None:
    (code,) = struct.unpack_from("=i", body)
    if code and -code != errno.ENOENT:  # the flow may have ended by itself
        raise OSError(-code, os.strerror(-code))
