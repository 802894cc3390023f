"""The addresses of a swarm node: to listen on, and to advertise (v1.24 "Initialize a new swarm").

Only `interface_addresses` and `address_towards` read this machine. The other functions take the addresses as values.
"""

import contextlib
import ipaddress
import logging
import re
import socket
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from api.types.wireguard import LINK as WIREGUARD_LINK
from base.hostport import host_of, join_host_port, split
from daemon.swarm.state import NodeState
from worker.engine.networks.kernel.hostaddresses import address_of

log = logging.getLogger(__name__)

SWARM_PORT = 2377
DEFAULT_LISTEN = f"0.0.0.0:{SWARM_PORT}"
IF_INET6 = Path("/proc/net/if_inet6")
_UNUSABLE_FLAGS = 0x01 | 0x08 | 0x20 | 0x40
"""Flags of addresses that are temporary, in use elsewhere, deprecated or not checked yet."""
_ADVERTISED = "advertise address must be a non-zero IP address or network interface (with optional port number)"

_OF_CONTAINERS = re.compile(r"br-[0-9a-f]{12}|docker0|docker_gwbridge|shoal[0-9]+")
_NOT_FOR_PEERS = ("lo", WIREGUARD_LINK)
"""WireGuard's link can be up before the host's own, and Raft must stay outside it."""


class Interfaces(dict[str, str]):
    """Interface name -> its IPv4 address."""

    bridges: frozenset[str] = frozenset()
    ipv6: Mapping[str, tuple[str, ...]] = {}
    """Interface name -> its IPv6 addresses that other hosts can use."""
    prefers_ipv6 = False
    """An IPv6 address is chosen where there is one: the managers have such addresses."""

    def address(self, name: str) -> str:
        """What an interface's name stands for; empty if there is no such interface, or it has no address."""
        ipv4, ipv6 = self.get(name, ""), next(iter(self.ipv6.get(name, ())), "")
        return (ipv6 or ipv4) if self.prefers_ipv6 else (ipv4 or ipv6)

    def with_route_to(self, remotes: Sequence[str]) -> Interfaces:
        """For a node that joins through these managers."""
        interfaces = Interfaces(self)
        interfaces.bridges, interfaces.ipv6 = self.bridges, self.ipv6
        interfaces.prefers_ipv6 = bool(remotes) and all(":" in host_of(remote) for remote in remotes)
        return interfaces

    def has(self, address: str) -> bool:
        return address in self.values() or any(address in mine for mine in self.ipv6.values())

    @property
    def candidates(self) -> dict[str, str]:
        """The interfaces that may be chosen for a user who names none. A bridge is a candidate only on a host whose
        addresses are all on bridges, and never if it was made for containers. IPv6 addresses count on a host without
        IPv4."""
        ipv4, ipv6 = (
            self._without_own_interfaces(self),
            self._without_own_interfaces({name: addresses[0] for name, addresses in self.ipv6.items()}),
        )
        real = (ipv6 or ipv4) if self.prefers_ipv6 else (ipv4 or ipv6)
        return {name: address for name, address in real.items() if name not in self.bridges} or real

    def _without_own_interfaces(self, known: Mapping[str, str]) -> dict[str, str]:
        return {
            name: address
            for name, address in known.items()
            if name not in _NOT_FOR_PEERS and not _OF_CONTAINERS.fullmatch(name)
        }


def interface_addresses() -> Interfaces:
    """This host's interfaces that have an address."""
    interfaces = Interfaces()
    for _, name in socket.if_nameindex():
        if (own := address_of(name)) is not None:
            interfaces[name] = str(own.ip)
    interfaces.ipv6 = _parse_ipv6_addresses(IF_INET6.read_text() if IF_INET6.exists() else "")
    names = (*interfaces, *interfaces.ipv6)
    interfaces.bridges = frozenset(name for name in names if Path(f"/sys/class/net/{name}/bridge").exists())
    return interfaces


def _parse_ipv6_addresses(text: str) -> dict[str, tuple[str, ...]]:
    """From the lines of /proc/net/if_inet6, without addresses for a link, temporary and unusable ones."""
    addresses: dict[str, tuple[str, ...]] = {}
    for line in text.splitlines():
        digits, _, _, scope, flags, name = line.split()
        if int(scope, 16) == 0 and not int(flags, 16) & _UNUSABLE_FLAGS:
            addresses[name] = (*addresses.get(name, ()), str(ipaddress.IPv6Address(bytes.fromhex(digits))))
    return addresses


def resolve_listen(text: str, interfaces: Interfaces) -> str:
    """`host:port` to bind, from an address or interface with or without a port, or from `:port`; the default when
    empty."""
    text = text.removeprefix("tcp://") or DEFAULT_LISTEN
    host, port = _split_host_port(f"0.0.0.0{text}" if re.fullmatch(r":\d+", text) else text, "ListenAddr")
    return join_host_port(_to_address(host, interfaces, "ListenAddr"), port)


def resolve_advertise(text: str, default: str, listen: str, interfaces: Interfaces) -> str:
    """`host:port` of this node for the other nodes.

    The request decides, then the daemon's setting, then a specific listening address, then this host's only address.
    Raises InvalidArgument when the host has several addresses, or none.
    """
    listen_host, listen_port = _split_host_port(listen, "ListenAddr")
    for setting in (text, default):
        if setting:
            host, port = _split_host_port(setting, "AdvertiseAddr", listen_port)
            address = _to_address(host, interfaces, "AdvertiseAddr")
            if ipaddress.ip_address(address).is_unspecified:
                raise _invalid_address_error("AdvertiseAddr", _ADVERTISED)
            return join_host_port(address, port)
    if not ipaddress.ip_address(listen_host).is_unspecified:
        return listen
    candidates = interfaces.candidates
    if len(candidates) == 1:
        return join_host_port(next(iter(candidates.values())), listen_port)
    # To both messages, the docker CLI adds what to do.
    if not candidates:
        raise InvalidArgument("could not find the system's IP address")
    listed = " and ".join(f"{address} on {name}" for name, address in sorted(candidates.items())[:2])
    raise InvalidArgument(
        "could not choose an IP address to advertise since this system has multiple addresses on different "
        f"interfaces ({listed})"
    )


def resolve_data_path(text: str, interfaces: Interfaces) -> str:
    """The address that overlay traffic is sent to, from an address or interface; empty when none is named."""
    if not text:
        return ""
    address = _to_address(text, interfaces, "DataPathAddr")
    if ipaddress.ip_address(address).is_unspecified:
        raise InvalidArgument("data path address must be a non-zero IP address or network interface")
    return address


def resolve_remote(text: str) -> str:
    """`host:port` of a manager to join through; the port may be left out."""
    return join_host_port(*_split_host_port(text.removeprefix("tcp://"), "RemoteAddrs"))


def can_listen_on(address: str, interfaces: Interfaces) -> bool:
    """Whether this host can listen on the address part of `host:port`."""
    host, _ = _split_host_port(address, "ListenAddr")
    known = ipaddress.ip_address(host)
    return known.is_unspecified or known.is_loopback or interfaces.has(host)


def own_manager_address(listen: str, advertise: str, interfaces: Interfaces) -> str:
    """`host:port` of a node's own manager for the node. Perhaps only other nodes can use the advertised address."""
    bound, port = split(listen)
    if not ipaddress.ip_address(bound).is_unspecified:
        return listen
    advertised = host_of(advertise)
    return join_host_port(advertised if interfaces.has(advertised) else "127.0.0.1", port)


def address_towards(peer: str) -> str:
    """This host's address on the way to `host:port`; empty when there is no way. Nothing is sent."""
    host, port = _split_host_port(peer, "RemoteAddrs")
    for family in (socket.AF_INET, socket.AF_INET6):
        with socket.socket(family, socket.SOCK_DGRAM) as sock, contextlib.suppress(OSError):
            sock.connect((host, int(port)))
            return str(sock.getsockname()[0])
    return ""


def is_literal(text: str) -> bool:
    """Whether the user wrote an address, not an interface's name or nothing."""
    try:
        ipaddress.ip_address(host_of(text))
    except ValueError:
        return False
    return True


def choose_addresses(
    listen: str,
    advertise: str,
    default: str,
    interfaces: Interfaces,
    *,
    path: str = "",
    remotes: Sequence[str] = (),
    present: NodeState | None = None,
) -> NodeState:
    """The addresses of a node that enters a swarm, as the user asked. Raises InvalidArgument.

    Args:
        default: the daemon's setting for `advertise`.
        path: the address for overlay traffic; empty: the advertised address.
        remotes: the managers' addresses.
        present: the node's present addresses. The advertised address stays, unless the user names a new address.
    """
    interfaces = interfaces.with_route_to(remotes)
    bound = resolve_listen(listen, interfaces)
    if present is not None and not advertise and can_listen_on(present.advertise_addr, interfaces):
        advertised, advertise = present.advertise_addr, present.requested_advertise
    else:
        advertised = resolve_advertise(advertise, default, bound, interfaces)
    if ipaddress.ip_address(host_of(advertised)).version == 6 and host_of(bound) == "0.0.0.0":
        bound = join_host_port("::", split(bound)[1])  # takes IPv4, too
    return NodeState(
        listen_addr=bound,
        advertise_addr=advertised,
        remote_managers=list(remotes),
        requested_listen=listen,
        requested_advertise=advertise,
        advertise_local=can_listen_on(advertised, interfaces),
        default_advertise=default,
        data_path_addr=resolve_data_path(path, interfaces) or (present.data_path_addr if present is not None else ""),
    )


def refresh_addresses(state: NodeState, default: str, interfaces: Interfaces) -> NodeState:
    """The node's addresses at a new start.

    The node has moved if the operator has changed the default address since the last start, or if the advertised
    address was this host's own and has gone. For a node that has not moved, the user's address stays, and the user's
    interface is looked up again. Without a new address, the old address stays.
    """
    moved = bool(default) and default != state.default_advertise
    local = state.advertise_local or not state.requested_advertise
    try:
        bound = state.listen_addr
        if state.requested_listen and not is_literal(state.requested_listen):
            bound = resolve_listen(state.requested_listen, interfaces)
        anywhere = join_host_port("0.0.0.0", split(bound)[1])
        if moved or (local and not can_listen_on(state.advertise_addr, interfaces)):
            advertised = resolve_advertise("", default, anywhere, interfaces)
        elif state.requested_advertise and not is_literal(state.requested_advertise):
            advertised = resolve_advertise(state.requested_advertise, default, bound, interfaces)
        else:
            advertised = state.advertise_addr
    except InvalidArgument as error:
        log.warning("failed to look up the node's address again reason=%s", error)
        return state
    if advertised != state.advertise_addr and not can_listen_on(bound, interfaces):
        bound = join_host_port(host_of(advertised), split(bound)[1])
    return msgspec.structs.replace(
        state, listen_addr=bound, advertise_addr=advertised, default_advertise=default or state.default_advertise
    )


def _split_host_port(text: str, field: str, default_port: str = str(SWARM_PORT)) -> tuple[str, str]:
    host, port = split(text, default_port)
    if not host or "[" in host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise _invalid_address_error(field, f"{text!r} is not an IP address or interface with an optional port")
    return host, port


def _to_address(host: str, interfaces: Interfaces, field: str) -> str:
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        pass
    else:
        if address.is_link_local and address.version == 6:
            raise _invalid_address_error(field, f"{host!r} is a link-local address")
        return str(address)
    if interface_address := interfaces.address(host):
        return interface_address
    raise _invalid_address_error(field, f"{host!r} is neither an IP address nor an interface with one")


def _invalid_address_error(field: str, why: str) -> InvalidArgument:
    """With Docker's words where it has some."""
    words = {
        "ListenAddr": "listen address must be an IP address or network interface (with optional port number)",
        "AdvertiseAddr": _ADVERTISED,
    }
    return InvalidArgument(words.get(field, f"{field}: {why}"), legacy_message=f"{field}: {why}")
