"""The link in the host's namespace, configured with `wg`. Blocking. Raises OSError or NotSupported."""

import base64
import contextlib
import errno
import socket
import subprocess
from collections.abc import Iterable
from ipaddress import IPv4Interface, IPv4Network
from pathlib import Path
from typing import Final

from api.errors import Internal, NotSupported
from api.rules.network.ipam import parse_routes
from api.types.wireguard import LINK, is_part_of
from base.atomicfile import write_durably
from base.programs import quote_last_line
from worker.engine.networks.kernel.links import index_of
from worker.engine.networks.kernel.listeners import list_sockets, socket_address
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.kernel.sysctls import write_sysctl

KIND: Final = "wireguard"
OVERHEAD_BYTES: Final = 80
"""WireGuard's own default, which also fits IPv6."""
MTU_MAX: Final = 1420
WG_S: Final = 20.0
STDIN: Final = "/proc/self/fd/0"
"""A minimal /dev has no /dev/stdin."""
ROUTES: Final = Path("/proc/thread-self/net/route")
_NO_LINK: Final = "*"
"""In `ROUTES`, for a route of the type blackhole, unreachable or prohibit."""
_IP_MTU: Final = 14
_ESTABLISHED: Final = "01"


def load_or_create_keys(path: Path) -> tuple[str, str]:
    """The private and the public key. A new one replaces a missing or damaged one."""
    with contextlib.suppress(FileNotFoundError, ValueError):
        if len(base64.b64decode(private := path.read_text().strip(), validate=True)) == 32:
            return private, run_wg("pubkey", text=private).strip()
    private = run_wg("genkey").strip()
    write_durably(path, f"{private}\n".encode())
    return private, run_wg("pubkey", text=private).strip()


def run_wg(*words: str, text: str = "") -> str:
    """Raises Internal. Its errors can quote the configuration, so they are cut before that."""
    try:
        done = subprocess.run(["wg", *words], input=text, capture_output=True, text=True, timeout=WG_S, check=False)
    except FileNotFoundError:
        raise NotSupported("the program wg is missing: install wireguard-tools") from None
    except subprocess.TimeoutExpired as error:
        said = quote_last_line((error.stderr or b"").partition(b"`")[0])
        raise Internal(f"wg {words[0]} has not ended within {WG_S:.0f} s{said}") from None
    if done.returncode:
        raise Internal(f"wg {words[0]} failed: {done.stderr.partition('`')[0].strip()}")
    return done.stdout


def addresses_in(subnet: IPv4Network) -> list[str]:
    """Those of the host's other links."""
    own = index_of(LINK)
    with RouteSocket() as route:
        others = [address for index, address in route.addresses() if index != own and ":" not in address]
    return [address for address in others if IPv4Interface(address).ip in subnet]


def networks_around(subnet: IPv4Network) -> list[str]:
    """The networks of the host's other links that contain the subnet: those of its addresses, and those that routes
    lead to. Some providers give a host a /32 address, and a route to its private network."""
    own = index_of(LINK)
    with RouteSocket() as route:
        links = {index for index, _ in route.addresses() if index != own}
        attached = {address.network for index in links for address in route.list_subnets(index)}
    networks = {network for network in attached if isinstance(network, IPv4Network) and subnet.subnet_of(network)}
    for name, destination in parse_routes(ROUTES.read_text()):
        if name not in (LINK, _NO_LINK) and is_part_of(subnet, destination):
            networks.add(destination)
    return sorted(map(str, networks))


def routes_into(subnet: IPv4Network) -> list[str]:
    """Those over other links, to the subnet or a part of it."""
    routes = parse_routes(ROUTES.read_text())
    return [str(destination) for name, destination in routes if name != LINK and destination.subnet_of(subnet)]


def connections_into(subnet: IPv4Network) -> list[str]:
    """The other ends in `subnet` of the host's TCP connections from addresses outside it. They show users of the subnet
    that only the default route leads to, such as an administrator in a VPN."""
    connections = set()
    for _, local_text, remote_text, state, *_ in (*list_sockets("tcp"), *list_sockets("tcp6")):
        if state == _ESTABLISHED and socket_address(local_text) not in subnet:
            connections.add(socket_address(remote_text))
    return sorted(str(remote) for remote in connections if remote in subnet)


def has_address() -> bool:
    """A link from a program in user space also exists while WireGuard is off, but without an address."""
    if (index := index_of(LINK)) is None:
        return False
    with RouteSocket() as route:
        return any(isinstance(address, IPv4Interface) for address in route.list_subnets(index))


def ensure(address: IPv4Interface, mtu: int, owner: str) -> None:
    """A link of that name from a program in user space is used too."""
    with RouteSocket() as route:
        if (index := index_of(LINK)) is None:
            try:
                route.add_link(LINK, KIND)
            except OSError as error:
                if error.errno == errno.EOPNOTSUPP:
                    raise NotSupported("the kernel has no WireGuard") from None
                raise
            index = socket.if_nametoindex(LINK)
        present = [own for own in route.list_subnets(index) if isinstance(own, IPv4Interface)]
        if present != [address]:
            route.name_owner(index, owner)
            for existing in present:
                route.remove_address(index, existing)
            route.add_address(index, str(address.ip), address.network.prefixlen)
            write_sysctl(f"ipv4/conf/{LINK}/send_redirects", "0")
            write_sysctl(f"ipv4/conf/{LINK}/accept_redirects", "0")
        route.set_mtu(index, mtu)
        route.set_up(index)


def remove() -> None:
    if (index := index_of(LINK)) is None:
        return
    with RouteSocket() as route:
        if route.kind_of(index) == KIND:
            route.remove_link(index)
            return
        for own in route.list_subnets(index):
            if isinstance(own, IPv4Interface):
                route.remove_address(index, own)
    with contextlib.suppress(NotSupported):
        run_wg("setconf", LINK, "/dev/null")


def is_own(address: str) -> bool:
    with RouteSocket() as route:
        return any(assigned.partition("/")[0] == address for _, assigned in route.addresses())


def mtu_towards(endpoints: Iterable[str]) -> int:
    """What fits the routes to all of them."""
    mtus = [MTU_MAX]
    for endpoint in filter(None, endpoints):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe, contextlib.suppress(OSError, ValueError):
            probe.connect((str(IPv4Interface(endpoint).ip), 1))
            mtus.append(probe.getsockopt(socket.IPPROTO_IP, _IP_MTU) - OVERHEAD_BYTES)
    return min(mtus)


def read_endpoints() -> dict[str, str]:
    """By public key, for the peers that have one."""
    pairs = (line.partition("\t") for line in run_wg("show", LINK, "endpoints").splitlines())
    return {key: endpoint for key, _, endpoint in pairs if endpoint != "(none)"}
