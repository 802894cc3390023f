"""Reserves ports of the host. A bound socket for each published port keeps other programs from using the port.

Invariant: a port is either free, or in `_held` with an open socket. TCP sockets also listen: only a listening socket
keeps programs with SO_REUSEADDR from binding, and a listening socket can be bound despite sockets in TIME_WAIT. A rule
redirects new connections before they reach these sockets, or a proxy accepts them. A connection that arrives before the
rule exists is reset, because its client would otherwise wait forever.
"""

import asyncio
import errno
import ipaddress
import os
import re
import socket
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from api.errors import Internal, InvalidArgument, NotSupported
from api.types.endpoint import PortBinding
from worker.engine.networks.firewall.rules import ANY, ANY6

EPHEMERAL = range(32768, 61000)
_TYPES = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM, "sctp": socket.SOCK_STREAM}
_SCTP = 132
"""SCTP's protocol number."""

_FREEBIND = {socket.AF_INET: (socket.IPPROTO_IP, 15), socket.AF_INET6: (socket.IPPROTO_IPV6, 78)}
"""IP_FREEBIND and IPV6_FREEBIND."""
_RESET_AT_CLOSE = struct.pack("ii", 1, 0)
"""A value of SO_LINGER."""


class PortInUse(Internal):
    """A 500 of `start`, as in v1.24; the text is Docker's."""


class PortRequest(msgspec.Struct, frozen=True):
    """One requested binding, already checked. An empty range of host ports stands for a port that the engine
    chooses."""

    protocol: str
    container_port: int
    host_ip: str
    host_ports: range
    twin: str = ""
    """An address of the other family that gets the same port; empty for none."""

    @property
    def host_ips(self) -> tuple[str, ...]:
        return (self.host_ip, self.twin) if self.twin else (self.host_ip,)


def parse_port(text: str) -> tuple[int, str]:
    """`80/tcp` (or `80`) to (80, "tcp"). Raises InvalidArgument."""
    number, _, protocol = text.partition("/")
    protocol = (protocol or "tcp").lower()
    if not re.fullmatch(r"\d{1,5}", number) or not 0 < int(number) < 65536:
        raise InvalidArgument(f'invalid port specification: "{text}"')
    if protocol not in ("tcp", "udp", "sctp"):
        raise InvalidArgument(f'invalid port specification: "{text}": unknown protocol {protocol}')
    return int(number), protocol


def parse_host_ports(text: str) -> range:
    """``""``, `8080` or `8000-8010`. Raises InvalidArgument."""
    if text in ("", "0"):
        return range(0)
    match = re.fullmatch(r"(\d{1,5})(?:-(\d{1,5}))?", text)
    if match is None:
        raise InvalidArgument(f'invalid port specification: "{text}"')
    first, last = int(match[1]), int(match[2] or match[1])
    if not 0 < first <= last < 65536:
        raise InvalidArgument(f'invalid port specification: "{text}"')
    return range(first, last + 1)


def port_requests(
    ports: Mapping[str, Sequence[PortBinding]],
    exposed: Iterable[str],
    publish_all: bool,
    default_ip: str = ANY,
    *,
    ipv6: bool = False,
    carried: bool = False,
) -> list[PortRequest]:
    """All requested bindings of a container, in the order of its ports. A binding without an address is for all
    addresses of the host.

    Args:
        ipv6: the container has an IPv6 address.
        carried: what comes to IPv6 addresses of the host is carried to any container, but for SCTP.

    Raises InvalidArgument, NotSupported.
    """
    requests = []
    for number, protocol, binding in list_bindings(ports, exposed, publish_all):
        proxied = carried and protocol != "sctp"
        reached = ipv6 or proxied
        host_ip = _host_ip(binding.host_ip or default_ip, reached, proxied)
        twin = ANY6 if reached and host_ip == ANY and not binding.host_ip else ""
        requests.append(PortRequest(protocol, number, host_ip, parse_host_ports(binding.host_port), twin))
    return sorted(requests, key=lambda requested: (requested.container_port, requested.protocol))


def list_bindings(
    ports: Mapping[str, Sequence[PortBinding]], exposed: Iterable[str], publish_all: bool
) -> list[tuple[int, str, PortBinding]]:
    """(container's port, protocol, binding) for each requested binding. Raises InvalidArgument."""
    requested: dict[str, Sequence[PortBinding]] = {key: bindings for key, bindings in ports.items() if bindings}
    if publish_all:
        for key in exposed:
            requested.setdefault(normalize_port(key), [PortBinding()])
    return [(*parse_port(key), binding) for key, bindings in requested.items() for binding in bindings]


def normalize_port(key: str) -> str:
    """`80` to `80/tcp`. Raises InvalidArgument."""
    number, protocol = parse_port(key)
    return f"{number}/{protocol}"


def check_address(what: str, text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """A host address for published ports. Raises InvalidArgument, which names `what`."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(f"invalid {what}") from None
    if isinstance(address, ipaddress.IPv6Address) and (
        address.scope_id is not None or address.is_link_local or address.is_multicast
    ):
        raise InvalidArgument(f"invalid {what}: it must be a global one")
    return address


def _host_ip(text: str, ipv6: bool, loopback: bool) -> str:
    address = check_address(f'IP address "{text}" in a port binding', text)
    if isinstance(address, ipaddress.IPv6Address):
        if address.is_loopback and not loopback:
            raise NotSupported("publishing this port on the IPv6 address ::1 is not supported: use 127.0.0.1")
        if not ipv6:
            raise NotSupported(f"publishing this port on the IPv6 address {text} needs a network with IPv6")
    return str(address)


def _addresses_conflict(one: str, other: str) -> bool:
    """Whether two addresses of the host can't both have a port."""
    every = ANY6 if ":" in one else ANY
    return (":" in one) == (":" in other) and (one == other or every in (one, other))


class HostPorts:
    """Allocates ports of the host. All calls are quick and made from the event loop's thread."""

    def __init__(self) -> None:
        self._held: dict[tuple[str, int], dict[str, socket.socket]] = {}
        """(protocol, port) to the sockets by host address."""
        self._resetting: dict[socket.socket, asyncio.AbstractEventLoop] = {}
        self._last: dict[str, int] = {}
        """By protocol, the last port that was chosen here: the next one is higher, as with dockerd."""
        self.release: Callable[[int], None] = lambda port: None
        """Frees a TCP port if the daemon itself uses it and can do without."""

    def reserve(self, requested: PortRequest) -> int:
        """Reserve a port for the request. Raises PortInUse with Docker's text; nothing is kept then."""
        if not requested.host_ports:
            return self._take_ephemeral(requested)
        failure: OSError | None = None
        for port in requested.host_ports:
            if self._is_taken(requested, port):
                continue
            try:
                return self._hold_all(requested, port)
            except OSError as error:
                failure = error
        raise self._bind_error(requested, failure)

    def _take_ephemeral(self, requested: PortRequest) -> int:
        start = self._last.get(requested.protocol, EPHEMERAL[-1]) + 1 - EPHEMERAL[0]
        for step in range(len(EPHEMERAL)):
            port = EPHEMERAL[(start + step) % len(EPHEMERAL)]
            if self._is_taken(requested, port):
                continue
            try:
                self._last[requested.protocol] = self._hold_all(requested, port)
                return port
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise self._bind_error(requested, error) from None
        raise PortInUse(f"all ports of {requested.host_ip} are allocated")

    def _hold_all(self, requested: PortRequest, port: int) -> int:
        """All addresses of the request or none."""
        self._hold_port(requested.protocol, requested.host_ip, port)
        if requested.twin:
            try:
                self._hold_port(requested.protocol, requested.twin, port)
            except BaseException:
                self.release_port(requested.protocol, requested.host_ip, port)
                raise
        return port

    def reserve_after_restart(self, protocol: str, host_ip: str, port: int, *, absent: bool = False) -> bool:
        """After a restart, reserve a port for a container that still runs. Returns False if another program has taken
        the port meanwhile. `absent`: the address may come to this host later."""
        try:
            self._hold_port(protocol, host_ip, port, absent=absent)
        except OSError:
            return False
        return True

    def adopt_socket(self, protocol: str, host_ip: str, port: int, held: socket.socket) -> None:
        """After a restart, take over a socket that another process has kept open."""
        self.release_port(protocol, host_ip, port)
        self._held.setdefault((protocol, port), {})[host_ip] = held

    def socket_of(self, protocol: str, host_ip: str, port: int) -> socket.socket | None:
        """The socket that reserves a port. The caller must not close it."""
        return self._held.get((protocol, port), {}).get(host_ip)

    def lend_socket(self, protocol: str, host_ip: str, port: int) -> socket.socket | None:
        """As `socket_of`, for a proxy that accepts the connections from now on."""
        held = self.socket_of(protocol, host_ip, port)
        if held is not None:
            self._stop_resetting(held)
        return held

    def reset_connections(self, host_ip: str, port: int) -> None:
        """Reset the connections that reach the socket of a TCP port that no proxy serves, also those that wait."""
        held = self.socket_of("tcp", host_ip, port)
        if held is not None:
            held.setblocking(False)
            self._resetting[held] = loop = asyncio.get_running_loop()
            loop.add_reader(held.fileno(), self._reset_next, held)

    def _reset_next(self, held: socket.socket) -> None:
        try:
            connection, _ = held.accept()
        except BlockingIOError, ConnectionError:
            return
        except OSError:  # no file descriptor is left: the loop would call this without a pause
            self._stop_resetting(held)
            return
        with connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)

    def _stop_resetting(self, held: socket.socket) -> None:
        if (loop := self._resetting.pop(held, None)) is not None:
            loop.remove_reader(held.fileno())

    def _hold_port(self, protocol: str, host_ip: str, port: int, *, absent: bool = False) -> None:
        if protocol == "tcp":
            self.release(port)
        family = socket.AF_INET6 if ":" in host_ip else socket.AF_INET
        held = socket.socket(family, _TYPES[protocol] | socket.SOCK_CLOEXEC, _SCTP if protocol == "sctp" else 0)
        try:
            if family == socket.AF_INET6:
                held.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            if absent:
                level, option = _FREEBIND[family]
                held.setsockopt(level, option, 1)
            if protocol != "udp":
                held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held.bind((host_ip, port))
            if protocol != "udp":
                held.listen(0)
        except BaseException:
            held.close()
            raise
        self._held.setdefault((protocol, port), {})[host_ip] = held

    def _is_taken(self, requested: PortRequest, port: int) -> bool:
        held = self._held.get((requested.protocol, port), {})
        return bool(held) and any(_addresses_conflict(mine, other) for mine in requested.host_ips for other in held)

    def _bind_error(self, requested: PortRequest, error: OSError | None) -> PortInUse:
        first = requested.host_ports[0] if requested.host_ports else 0
        if error is None:
            return PortInUse(f"Bind for {requested.host_ip}:{first} failed: port is already allocated")
        text = os.strerror(error.errno or errno.EINVAL).lower()
        return PortInUse(
            f"failed to bind host port for {requested.host_ip}:{first}:"
            f"{requested.container_port}/{requested.protocol}: {text}"
        )

    def release_port(self, protocol: str, host_ip: str, port: int) -> None:
        """Idempotent."""
        sockets = self._held.get((protocol, port), {})
        held = sockets.pop(host_ip, None)
        if held is not None:
            self._stop_resetting(held)
            held.close()
        if not sockets:
            self._held.pop((protocol, port), None)

    def close(self) -> None:
        """Let all go; the rules stay, running containers remain reachable."""
        for sockets in self._held.values():
            for held in sockets.values():
                self._stop_resetting(held)
                held.close()
        self._held.clear()
