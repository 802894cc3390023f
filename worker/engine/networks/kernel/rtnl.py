"""The engine's rtnetlink requests, on one plain blocking socket.

A general library such as pyroute2 adds 5 to 10 ms to each container start; these requests take less than 1 ms.
Wire format: rtnetlink(7), include/uapi/linux/{rtnetlink,if_link,veth,if_bridge}.h, in the host's byte order.
"""

import errno
import ipaddress
import os
import secrets
import socket
import struct
import sys
from collections.abc import Collection
from types import TracebackType

import msgspec

from worker.engine.networks.kernel.netlink import NESTED, encode_attribute, parse_attributes

_NEWLINK, _DELLINK, _GETLINK, _SETLINK, _NEWADDR, _DELADDR, _GETADDR = 16, 17, 18, 19, 20, 21, 22
_NEWROUTE, _DELROUTE, _NEWNEIGH, _DELNEIGH, _GETNEIGH = 24, 25, 28, 29, 30
_ERROR, _DONE = 2, 3
_DUMP = 0x300
_REQUEST, _ACK, _REPLACE, _EXCLUSIVE, _CREATE = 1, 4, 0x100, 0x200, 0x400
_IFLA_ADDRESS, _IFLA_IFNAME, _IFLA_MTU, _IFLA_MASTER, _IFLA_PROTINFO, _IFLA_LINKINFO, _IFLA_NET_NS_FD = (
    1, 3, 4, 10, 12, 18, 28,
)  # fmt: skip
_INFO_KIND, _INFO_DATA, _VETH_PEER = 1, 2, 1
_IFLA_IFALIAS, _IFLA_GROUP = 20, 27
_GROUP_MIN = 1 << 30
"""People number their groups of links from 0."""
_IFLA_LINK, _MACVLAN_MODE, _VLAN_ID = 5, 1, 1
_VXLAN_ID, _VXLAN_LEARNING, _VXLAN_AGEING, _VXLAN_PROXY, _VXLAN_PORT, _VXLAN_LOCAL6 = 1, 7, 8, 11, 15, 17
_NEVER_S = 10**9
"""An ageing time of 0 would select the default of five minutes."""
_BRIDGE_SNOOPING = 23
_BRPORT_MODE, _BRPORT_LEARNING, _BRPORT_UNICAST_FLOOD = 4, 8, 9
_IFA_ADDRESS, _IFA_LOCAL, _IFA_BROADCAST, _IFA_FLAGS = 1, 2, 4, 8
_NO_DETECTION = 0x02
_RTA_DST, _RTA_OUT, _RTA_GATEWAY = 1, 4, 5
_NDA_DST, _NDA_LLADDR = 1, 2
_PERMANENT, _NO_ARP, _REACHABLE, _SELF, _MASTER = 0x80, 0x40, 0x02, 0x02, 0x04
_NEIGHBOUR = struct.Struct("=BBHiHBB")
_TABLE_MAIN, _PROTO_STATIC, _SCOPE_UNIVERSE, _SCOPE_NOWHERE, _UNICAST = 254, 4, 0, 255, 1
_IFF_UP = 1
NEIGHBOUR_GROUP = 4
"""The multicast group for changes of neighbour and forwarding tables."""
_RECEIVE_BYTES = 65536
_DUMP_BYTES = 1 << 18


def _text_attribute(kind: int, value: str) -> bytes:
    return encode_attribute(kind, value.encode() + b"\0")


def _number_attribute(kind: int, value: int) -> bytes:
    return encode_attribute(kind, struct.pack("=I", value))


def _link_header(family: int = 0, index: int = 0, flags: int = 0, change: int = 0) -> bytes:
    return struct.pack("=BxHiII", family, 0, index, flags, change)


def _route_header(family: int, prefix_len: int = 0) -> bytes:
    return struct.pack("=BBBBBBBBI", family, prefix_len, 0, 0, _TABLE_MAIN, _PROTO_STATIC, _SCOPE_UNIVERSE, _UNICAST, 0)


def _link_info(kind: str, data: bytes) -> bytes:
    return encode_attribute(
        _IFLA_LINKINFO | NESTED, _text_attribute(_INFO_KIND, kind) + encode_attribute(_INFO_DATA, data)
    )


def _parse_link(message: bytes) -> LinkSeen:
    index, flags = struct.unpack_from("=iI", message, 4)
    about = parse_attributes(message[len(_link_header()) :])
    kind = parse_attributes(about.get(_IFLA_LINKINFO, b"")).get(_INFO_KIND, b"")
    return LinkSeen(
        index=index,
        name=about[_IFLA_IFNAME].rstrip(b"\0").decode(errors="replace"),
        kind=kind.rstrip(b"\0").decode(),
        master=int.from_bytes(about.get(_IFLA_MASTER, b""), sys.byteorder),
        mtu=int.from_bytes(about.get(_IFLA_MTU, b""), sys.byteorder),
        up=bool(flags & _IFF_UP),
    )


def _family_of(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    return socket.AF_INET if address.version == 4 else socket.AF_INET6


def _encode_neighbour(
    family: int,
    index: int,
    flags: int,
    destination: ipaddress.IPv4Address | ipaddress.IPv6Address | None,
    mac: str,
    state: int = _PERMANENT,
) -> bytes:
    body = _NEIGHBOUR.pack(family, 0, 0, index, state, flags, 0)
    if destination is not None:
        body += encode_attribute(_NDA_DST, destination.packed)
    if mac:
        body += encode_attribute(_NDA_LLADDR, bytes.fromhex(mac.replace(":", "")))
    return body


class LinkSeen(msgspec.Struct, frozen=True):
    """A link as the kernel lists it."""

    index: int
    name: str
    kind: str
    """bridge, veth ...; empty for a device."""
    master: int
    """Index of the bridge or bond above this link; 0 for none."""
    mtu: int = 0
    up: bool = True


class Neighbour(msgspec.Struct, frozen=True):
    """An entry of a neighbour table, or of a VXLAN link's forwarding table."""

    address: str
    """In a forwarding table: the address of the remote host."""
    mac: str
    permanent: bool


class RouteSocket:
    """Bound to the namespace of the thread that made it. Blocking; not thread-safe."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.NETLINK_ROUTE)
        self._sequence = 0

    def __enter__(self) -> RouteSocket:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def close(self) -> None:
        self._socket.close()

    def request(self, kind: int, flags: int, body: bytes, what: str, *, gone: int = 0) -> bytes:
        """Send one request and wait for its acknowledgement; returns the responses before that. Raises OSError with the
        kernel's errno, unless that is `gone`: the errno for an object that no longer exists."""
        self._sequence += 1
        header = struct.pack("=IHHII", 16 + len(body), kind, _REQUEST | _ACK | flags, self._sequence, 0)
        self._socket.send(header + body)
        reply = b""
        while True:
            response = self._socket.recv(_RECEIVE_BYTES)
            _, answered, _, sequence, _ = struct.unpack_from("=IHHII", response)
            if sequence != self._sequence:
                continue
            if answered != _ERROR:
                reply = response[16:]
                continue
            (code,) = struct.unpack_from("=i", response, 16)
            if code and -code != gone:
                raise OSError(-code, f"{what}: {os.strerror(-code)}")
            return reply

    def add_link(self, name: str, kind: str, *, mtu: int = 0) -> None:
        """Add a link of a kind without required options: bridge, dummy, ifb."""
        body = (
            _link_header() + _text_attribute(_IFLA_IFNAME, name) + (_number_attribute(_IFLA_MTU, mtu) if mtu else b"")
        )
        body += encode_attribute(_IFLA_LINKINFO | NESTED, _text_attribute(_INFO_KIND, kind))
        self.request(_NEWLINK, _CREATE | _EXCLUSIVE, body, f"add {kind} {name}")

    def add_vlan(self, name: str, *, parent: int, number: int) -> None:
        """Add a VLAN of another link."""
        body = _link_header() + _text_attribute(_IFLA_IFNAME, name) + _number_attribute(_IFLA_LINK, parent)
        body += _link_info("vlan", encode_attribute(_VLAN_ID, struct.pack("=H", number)))
        self.request(_NEWLINK, _CREATE | _EXCLUSIVE, body, f"add vlan {name}")

    def add_vxlan(self, name: str, *, vni: int, port: int, ipv6: bool, namespace: int) -> None:
        """Add a VXLAN link to the namespace of the descriptor. Its UDP packets use this socket's namespace, over IPv6
        if `ipv6`. The link does not learn addresses, and answers ARP requests from its neighbour table."""
        data = _number_attribute(_VXLAN_ID, vni) + encode_attribute(_VXLAN_PORT, struct.pack("!H", port))
        data += encode_attribute(_VXLAN_LEARNING, b"\0") + encode_attribute(_VXLAN_PROXY, b"\1")
        if ipv6:
            data += encode_attribute(_VXLAN_LOCAL6, bytes(16))
        body = _link_header() + _text_attribute(_IFLA_IFNAME, name) + _number_attribute(_IFLA_NET_NS_FD, namespace)
        self.request(_NEWLINK, _CREATE | _EXCLUSIVE, body + _link_info("vxlan", data), f"add vxlan {vni}")

    def vxlan_learning(self, index: int, *, on: bool) -> None:
        """Set whether a VXLAN link learns the host of a MAC address from received packets. Entries never expire."""
        data = encode_attribute(_VXLAN_LEARNING, bytes((on,))) + _number_attribute(_VXLAN_AGEING, _NEVER_S)
        self.request(_NEWLINK, 0, _link_header(0, index) + _link_info("vxlan", data), f"learning of link {index}")

    def disable_snooping(self, index: int) -> None:
        """Make a bridge send multicast frames to all ports."""
        body = _link_header(0, index) + _link_info("bridge", encode_attribute(_BRIDGE_SNOOPING, b"\0"))
        self.request(_NEWLINK, 0, body, f"multicast snooping of link {index}")

    def set_master(self, index: int, master: int) -> None:
        """Make a link a port of a bridge."""
        self.request(
            _SETLINK, 0, _link_header(0, index) + _number_attribute(_IFLA_MASTER, master), f"master of link {index}"
        )

    def set_mtu(self, index: int, mtu: int) -> None:
        self.request(_SETLINK, 0, _link_header(0, index) + _number_attribute(_IFLA_MTU, mtu), f"MTU of link {index}")

    def remove_link(self, index: int) -> None:
        """With the other end of a pair. Idempotent."""
        self.request(_DELLINK, 0, _link_header(0, index), f"remove link {index}", gone=errno.ENODEV)

    def remove_links(self, indexes: Collection[int]) -> None:
        """Remove links that belong to no hardware. For each removal the kernel waits until nobody uses the links any
        more, so links are removed as a group, with one wait. Idempotent."""
        if len(indexes) < 2:
            for index in indexes:
                self.remove_link(index)
            return
        group = _number_attribute(_IFLA_GROUP, _GROUP_MIN | secrets.randbits(30))
        for index in indexes:
            self.request(
                _SETLINK, 0, _link_header(0, index) + group, f"choose link {index} for removal", gone=errno.ENODEV
            )
        self.request(_DELLINK, 0, _link_header() + group, f"remove {len(indexes)} links", gone=errno.ENODEV)

    def kind_of(self, index: int) -> str:
        """The kind of a link; empty for a hardware device."""
        information = parse_attributes(self._link_attributes(index).get(_IFLA_LINKINFO, b""))
        return information.get(_INFO_KIND, b"").rstrip(b"\0").decode()

    def all_links(self) -> list[LinkSeen]:
        """Every link of the namespace: for the odd check, not for a container's start."""
        return [_parse_link(message) for message in self._request_dump(_GETLINK, _link_header(), "list of links")]

    def addresses(self) -> list[tuple[int, str]]:
        """Every address that is of use outside of this host, with the index of its link."""
        addresses = []
        for message in self._request_dump(_GETADDR, struct.pack("=BBBBi", 0, 0, 0, 0, 0), "list of addresses"):
            _, _, _, scope, index = struct.unpack_from("=BBBBi", message)
            about = parse_attributes(message[8:])
            packed = about.get(_IFA_LOCAL) or about.get(_IFA_ADDRESS)
            if scope == _SCOPE_UNIVERSE and packed:
                addresses.append((index, str(ipaddress.ip_address(packed))))
        return addresses

    def list_subnets(self, link: int) -> list[ipaddress.IPv4Interface | ipaddress.IPv6Interface]:
        """A link's addresses with their prefix lengths, without those of IPv6 that are link-local."""
        subnets = []
        for message in self._request_dump(_GETADDR, struct.pack("=BBBBi", 0, 0, 0, 0, 0), "list of addresses"):
            _, length, _, scope, index = struct.unpack_from("=BBBBi", message)
            about = parse_attributes(message[8:])
            packed = about.get(_IFA_LOCAL) or about.get(_IFA_ADDRESS)
            if index == link and packed and (scope == _SCOPE_UNIVERSE or len(packed) == 4):
                subnets.append(ipaddress.ip_interface((packed, length)))
        return subnets

    def _request_dump(self, request: int, body: bytes, what: str) -> list[bytes]:
        """The messages of a list."""
        self._sequence += 1
        self._socket.send(struct.pack("=IHHII", 16 + len(body), request, _REQUEST | _DUMP, self._sequence, 0) + body)
        messages: list[bytes] = []
        while True:
            data, at = self._socket.recv(_DUMP_BYTES), 0
            while at + 16 <= len(data):
                length, kind, _, sequence, _ = struct.unpack_from("=IHHII", data, at)
                message, at = data[at + 16 : at + length], at + ((length + 3) & ~3)
                if sequence != self._sequence:
                    continue
                if kind == _DONE:
                    return messages
                if kind == _ERROR:
                    code = -struct.unpack_from("=i", message)[0]
                    raise OSError(code, f"{what}: {os.strerror(code)}")
                messages.append(message)

    def name_owner(self, index: int, owner: str) -> None:
        """Store the owner of a link as the link's alias, which `ip link` shows."""
        self.request(
            _SETLINK,
            0,
            _link_header(0, index) + _text_attribute(_IFLA_IFALIAS, owner),
            f"name the owner of link {index}",
        )

    def owner(self, index: int) -> str:
        """The stored owner of a link; empty without an owner."""
        return self._link_attributes(index).get(_IFLA_IFALIAS, b"").rstrip(b"\0").decode(errors="replace")

    def keep_hardware_address(self, index: int) -> None:
        """Set the link's MAC address to the one that it has.

        That pins a bridge's address. Otherwise it takes that of its lowest port, which changes as ports come and go,
        and neighbours that remember the old one lose the gateway. A link with `arp_notify` or `ndisc_notify` announces
        its addresses.
        """
        body = _link_header(0, index) + encode_attribute(_IFLA_ADDRESS, self._link_attributes(index)[_IFLA_ADDRESS])
        self.request(_SETLINK, 0, body, f"set the address of link {index}")

    def _link_attributes(self, index: int) -> dict[int, bytes]:
        reply = self.request(_GETLINK, 0, _link_header(0, index), f"look at link {index}")
        return parse_attributes(reply[len(_link_header()) :])

    def add_veth(self, name: str, *, peer: str, peer_mac: str, peer_netns: int, master: int, mtu: int) -> None:
        """A pair: `name` here, up and on the bridge `master`; `peer` in the namespace of the descriptor."""
        inside = (
            _link_header()
            + _text_attribute(_IFLA_IFNAME, peer)
            + encode_attribute(_IFLA_ADDRESS, bytes.fromhex(peer_mac.replace(":", "")))
            + _number_attribute(_IFLA_MTU, mtu)
            + _number_attribute(_IFLA_NET_NS_FD, peer_netns)
        )
        body = (
            _link_header(flags=_IFF_UP, change=_IFF_UP)
            + _text_attribute(_IFLA_IFNAME, name)
            + _number_attribute(_IFLA_MTU, mtu)
            + _number_attribute(_IFLA_MASTER, master)
            + _link_info("veth", encode_attribute(_VETH_PEER, inside))
        )
        self.request(_NEWLINK, _CREATE | _EXCLUSIVE, body, f"add veth {name}")

    def add_macvlan(self, name: str, *, parent: int, mode: int, mac: str, namespace: int, mtu: int = 0) -> None:
        """Add a macvlan link on `parent`. The new link is in the namespace of the descriptor. An `mtu` of 0 takes the
        parent's."""
        body = (
            _link_header()
            + _text_attribute(_IFLA_IFNAME, name)
            + encode_attribute(_IFLA_ADDRESS, bytes.fromhex(mac.replace(":", "")))
            + (_number_attribute(_IFLA_MTU, mtu) if mtu else b"")
            + _number_attribute(_IFLA_LINK, parent)
            + _number_attribute(_IFLA_NET_NS_FD, namespace)
            + _link_info("macvlan", _number_attribute(_MACVLAN_MODE, mode))
        )
        self.request(_NEWLINK, _CREATE | _EXCLUSIVE, body, f"add macvlan {name}")

    def enable_hairpin(self, index: int) -> None:
        """Let a bridge port send frames back to where they came from."""
        self._set_port_option(index, _BRPORT_MODE, b"\1", f"hairpin of link {index}")

    def disable_learning(self, index: int) -> None:
        """Stop a bridge from learning MAC addresses from this port's frames."""
        self._set_port_option(index, _BRPORT_LEARNING, b"\0", f"learning of link {index}")

    def pin_mac_to_port(self, index: int, mac: str) -> None:
        """Tell a bridge that only this MAC address is behind a port. This replaces a learnt entry, and frames for
        unknown addresses no longer go to the port."""
        entry = _encode_neighbour(socket.AF_BRIDGE, index, _MASTER, None, mac, state=_NO_ARP)
        self.request(_NEWNEIGH, _CREATE | _REPLACE, entry, f"forwarding of {mac} to port {index}")
        self._set_port_option(index, _BRPORT_UNICAST_FLOOD, b"\0", f"flooding of link {index}")

    def _set_port_option(self, index: int, kind: int, value: bytes, what: str) -> None:
        body = _link_header(socket.AF_BRIDGE, index) + encode_attribute(
            _IFLA_PROTINFO | NESTED, encode_attribute(kind, value)
        )
        self.request(_SETLINK, 0, body, what)

    def set_up(self, index: int) -> None:
        self.request(_NEWLINK, 0, _link_header(0, index, _IFF_UP, _IFF_UP), f"set link {index} up")

    def refresh_carrier(self, index: int) -> None:
        """Make the kernel notice a link's new carrier at once. Otherwise the kernel notices a moment later and drops
        frames until then. A query for the link is enough."""
        self._link_attributes(index)

    def add_address(self, index: int, address: str, prefix_len: int) -> None:
        """Add an IPv4 address with its broadcast address."""
        interface = ipaddress.IPv4Interface(f"{address}/{prefix_len}")
        body = (
            struct.pack("=BBBBi", socket.AF_INET, prefix_len, 0, _SCOPE_UNIVERSE, index)
            + encode_attribute(_IFA_LOCAL, interface.ip.packed)
            + encode_attribute(_IFA_ADDRESS, interface.ip.packed)
            + encode_attribute(_IFA_BROADCAST, interface.network.broadcast_address.packed)
        )
        self.request(_NEWADDR, _CREATE | _EXCLUSIVE, body, f"add address {interface}")

    def remove_address(self, index: int, address: ipaddress.IPv4Interface | ipaddress.IPv6Interface) -> None:
        family = socket.AF_INET if address.version == 4 else socket.AF_INET6
        body = struct.pack("=BBBBi", family, address.network.prefixlen, 0, _SCOPE_UNIVERSE, index)
        self.request(_DELADDR, 0, body + encode_attribute(_IFA_LOCAL, address.ip.packed), f"remove address {address}")

    def add_address6(self, index: int, address: str, prefix_len: int) -> None:
        """Add an IPv6 address without duplicate address detection, so that it can be used at once. Idempotent."""
        packed = ipaddress.IPv6Address(address).packed
        body = (
            struct.pack("=BBBBi", socket.AF_INET6, prefix_len, 0, _SCOPE_UNIVERSE, index)
            + encode_attribute(_IFA_LOCAL, packed)
            + encode_attribute(_IFA_ADDRESS, packed)
            + _number_attribute(_IFA_FLAGS, _NO_DETECTION)
        )
        self.request(_NEWADDR, _CREATE | _REPLACE, body, f"add address {address}/{prefix_len}")

    def set_neighbour(self, index: int, address: str, mac: str) -> None:
        """Set a permanent neighbour entry."""
        parsed = ipaddress.ip_address(address)
        body = _encode_neighbour(_family_of(parsed), index, 0, parsed, mac)
        self.request(_NEWNEIGH, _CREATE | _REPLACE, body, f"neighbour {address}")

    def list_neighbours(self, index: int, family: int) -> list[Neighbour]:
        """The complete entries of a link's table for AF_INET or AF_INET6; for AF_BRIDGE, its forwarding table."""
        neighbours = []
        for message in self._request_dump(_GETNEIGH, _NEIGHBOUR.pack(family, 0, 0, 0, 0, 0, 0), "list of neighbours"):
            _, _, _, link, state, _, _ = _NEIGHBOUR.unpack_from(message)
            about = parse_attributes(message[_NEIGHBOUR.size :])
            if link == index and about.get(_NDA_DST) and about.get(_NDA_LLADDR):
                address = str(ipaddress.ip_address(about[_NDA_DST]))
                neighbours.append(Neighbour(address, about[_NDA_LLADDR].hex(":"), bool(state & _PERMANENT)))
        return neighbours

    def delete_neighbour(self, index: int, address: str) -> None:
        """Idempotent."""
        parsed = ipaddress.ip_address(address)
        body = _encode_neighbour(_family_of(parsed), index, 0, parsed, "")
        self.request(_DELNEIGH, 0, body, f"remove neighbour {address}", gone=errno.ENOENT)

    def set_forwarding(self, index: int, mac: str, node: str, *, permanent: bool = True) -> None:
        """Let a VXLAN link send frames for `mac` to `node`; replaces an earlier entry of `mac`. A link that learns
        updates only entries that are not permanent."""
        state = _PERMANENT if permanent else _REACHABLE
        body = _encode_neighbour(socket.AF_BRIDGE, index, _SELF, ipaddress.ip_address(node), mac, state)
        self.request(_NEWNEIGH, _CREATE | _REPLACE, body, f"forwarding of {mac} to {node}")

    def delete_forwarding(self, index: int, mac: str) -> None:
        """Idempotent."""
        body = _encode_neighbour(socket.AF_BRIDGE, index, _SELF, None, mac)
        self.request(_DELNEIGH, 0, body, f"remove forwarding of {mac}", gone=errno.ENOENT)

    def set_route(self, subnet: str, gateway: str) -> None:
        """Add or replace an IPv4 route."""
        network = ipaddress.IPv4Network(subnet)
        body = (
            _route_header(socket.AF_INET, network.prefixlen)
            + encode_attribute(_RTA_DST, network.network_address.packed)
            + encode_attribute(_RTA_GATEWAY, ipaddress.IPv4Address(gateway).packed)
        )
        self.request(_NEWROUTE, _CREATE | _REPLACE, body, f"route to {subnet} by {gateway}")

    def default_route(self, gateway: str) -> None:
        """Add or replace the IPv4 default route."""
        body = _route_header(socket.AF_INET) + encode_attribute(_RTA_GATEWAY, ipaddress.IPv4Address(gateway).packed)
        self.request(_NEWROUTE, _CREATE | _REPLACE, body, f"default route by {gateway}")

    def delete_default_route(self) -> None:
        """Of IPv4. Idempotent."""
        body = struct.pack("=BBBBBBBBI", socket.AF_INET, 0, 0, 0, _TABLE_MAIN, 0, _SCOPE_NOWHERE, 0, 0)
        self.request(_DELROUTE, 0, body, "remove the default route", gone=errno.ESRCH)

    def default_route6(self, index: int, gateway: str) -> None:
        """Add or replace the IPv6 default route: by `gateway` on the link."""
        body = (
            _route_header(socket.AF_INET6)
            + encode_attribute(_RTA_GATEWAY, ipaddress.IPv6Address(gateway).packed)
            + _number_attribute(_RTA_OUT, index)
        )
        self.request(_NEWROUTE, _CREATE | _REPLACE, body, f"default route by {gateway}")
