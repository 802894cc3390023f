"""Pure text of a container's hosts, hostname and resolv.conf."""

import ipaddress
import re
from collections.abc import Iterable, Sequence

import msgspec

from api.errors import InvalidArgument
from worker.engine.networks.sanitize import to_one_line

EMBEDDED_DNS = "127.0.0.11"
RESOLVED_STUB = "127.0.0.53"
"""Address of systemd-resolved on the host's loopback, which no container can reach."""
FALLBACK_SERVERS = ("8.8.8.8", "8.8.4.4")
"""Docker's servers for containers of a host that has only local servers."""

_LOOPBACK = "127.0.0.1\tlocalhost\n"
_LOOPBACK6 = """::1\tlocalhost ip6-localhost ip6-loopback
fe00::\tip6-localnet
ff00::\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
"""


def hosts_text(entries: Iterable[tuple[str, str]], *, without_ipv6: bool = False) -> str:
    """Loopback names, then `address<TAB>names` for each entry."""
    shown = [entry for entry in entries if not (without_ipv6 and ":" in entry[0])]
    loopback = _LOOPBACK if without_ipv6 else _LOOPBACK + _LOOPBACK6
    return loopback + "".join(f"{to_one_line(address)}\t{to_one_line(names)}\n" for address, names in shown)


def own_names(hostname: str, domainname: str) -> str:
    """`host.domain host`, or only `host` without a domain. The domain, or its beginning, may be part of `hostname`."""
    whole = f"{hostname}.{domainname}" if domainname else hostname
    short, dot, _ = whole.partition(".")
    return f"{whole} {short}" if dot else whole


def parse_extra_host(text: str, host_gateways: Sequence[str] = ()) -> list[tuple[str, str]]:
    """`name:address` (or `name=address`) to (address, name). `host-gateway` stands for the bridge's addresses.

    Raises InvalidArgument with Docker's text.
    """
    match = re.match(r"([^:=]+)[:=](.+)", text)
    if match is None:
        raise InvalidArgument(f'bad format for add-host: "{text}"')
    name, address = match.groups()
    if address == "host-gateway" and host_gateways:
        return [(gateway, name) for gateway in host_gateways]
    try:
        ipaddress.ip_address(address.strip("[]"))
    except ValueError:
        raise InvalidArgument(f'invalid IP address in add-host: "{address}"') from None
    return [(address.strip("[]"), name)]


class Resolver(msgspec.Struct, frozen=True):
    """A resolv.conf, read."""

    servers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    def text(self) -> str:
        lines = ["search " + " ".join(self.search)] if self.search else []
        lines += [f"nameserver {server}" for server in self.servers]
        if self.options:
            lines.append("options " + " ".join(self.options))
        return "\n".join(map(to_one_line, lines)) + "\n"


def parse_resolv_conf(text: str) -> Resolver:
    """The last `search` (or `domain`) line counts, as in the C library; comments are dropped."""
    servers: list[str] = []
    search: tuple[str, ...] = ()
    options: list[str] = []
    for line in text.splitlines():
        words = re.split(r"[#;]", line, maxsplit=1)[0].split()
        if len(words) < 2:
            continue
        if words[0] == "nameserver":
            servers.append(words[1])
        elif words[0] in ("search", "domain"):
            search = tuple(words[1:])
        elif words[0] == "options":
            options.extend(words[1:])
    return Resolver(tuple(servers), search, tuple(options))


def asks_resolved(host: Resolver) -> bool:
    """Whether the host asks only systemd-resolved, which lists its upstream servers in another file."""
    return host.servers == (RESOLVED_STUB,)


def _is_local(server: str) -> bool:
    try:
        return ipaddress.ip_address(server.partition("%")[0]).is_loopback
    except ValueError:
        return True  # not an address: no use to a container


def reachable_servers(servers: Iterable[str], *, ipv6: bool) -> tuple[str, ...]:
    """Servers that a container can reach: not on the host's loopback, not on a link of the host (`fe80::1%eth0`), and
    with an IPv6 address only if the container has a route to IPv6 networks."""
    return tuple(
        server
        for server in servers
        if not _is_local(server) and (":" not in server or (ipv6 and not ipaddress.ip_address(server).is_link_local))
    )


def usable_upstreams(host: Resolver, requested: Sequence[str], *, ipv6: bool = False) -> tuple[str, ...]:
    """Servers for a container's own resolv.conf: the requested servers, or the host's servers that the container can
    reach."""
    return tuple(requested) or reachable_servers(host.servers, ipv6=ipv6) or FALLBACK_SERVERS


def container_resolver(
    host: Resolver,
    *,
    dns: Sequence[str],
    search: Sequence[str],
    options: Sequence[str],
    embedded: bool,
    ipv6: bool = False,
) -> Resolver:
    """The content of resolv.conf for a container with its own network namespace."""
    servers = (EMBEDDED_DNS,) if embedded else usable_upstreams(host, dns, ipv6=ipv6)
    words = tuple(options) or host.options
    if embedded and not any(word.startswith("ndots:") for word in words):
        words = (*words, "ndots:0")
    return Resolver(servers, search_domains(search, host), words)


def search_domains(search: Sequence[str], host: Resolver) -> tuple[str, ...]:
    """The requested search domains, or else the host's. `.` is no domain: alone, it asks for none."""
    return tuple(domain for domain in search if domain != ".") if search else host.search


def check_dns(dns: Iterable[str]) -> None:
    """Raises InvalidArgument for a server that is not an IP address."""
    for server in dns:
        try:
            ipaddress.ip_address(server)
        except ValueError:
            raise InvalidArgument(f"{server} is not a valid IP address") from None
