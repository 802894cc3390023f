"""The endpoints for a repository: mirrors, registries, and whether they may be used without verified TLS."""

import asyncio
import ipaddress
import socket
from collections.abc import Iterable, Sequence

from yarl import URL

from worker.engine.images.reference import DEFAULT_DOMAIN, Reference
from worker.engine.registry.config import Endpoint, RegistryConfig

_HUB = URL("https://registry-1.docker.io")
_LOOPBACK = ("127.0.0.0/8", "::1/128")
_RESOLVE_S = 10
Address = ipaddress.IPv4Address | ipaddress.IPv6Address


async def list_endpoints(reference: Reference, config: RegistryConfig) -> list[Endpoint]:
    """Where to ask for a repository, in order. Every request to a registry begins here. Raises Forbidden."""
    if config.admit is not None:
        config.admit(reference)
    if reference.domain == DEFAULT_DOMAIN:
        mirrors = [await _mirror_endpoint(URL(mirror), config) for mirror in config.mirrors]
        return [*mirrors, Endpoint(_HUB, certificates=config.certificates / DEFAULT_DOMAIN)]
    url = URL(f"https://{reference.domain}")
    own = config.certificates / reference.domain
    if await _is_insecure(url, config.insecure):
        plain = Endpoint(URL(f"http://{reference.domain}"), verify=False)
        return [Endpoint(url, verify=False, certificates=own), plain]
    return [Endpoint(url, certificates=own)]


async def _mirror_endpoint(url: URL, config: RegistryConfig) -> Endpoint:
    """A mirror keeps its scheme, also if it is insecure."""
    verify = url.scheme != "https" or not await _is_insecure(url, config.insecure)
    return Endpoint(url, mirror=True, verify=verify, certificates=config.certificates / url.authority)


async def _is_insecure(url: URL, configured: Sequence[str]) -> bool:
    """Whether a registry may be used without verified TLS, by its name or by any of its addresses."""
    host, port = url.host or "", url.explicit_port
    if host == "localhost" or host in configured or f"{host}:{port}" in configured:
        return True
    return is_any_in_networks(await addresses_of(host), (*_LOOPBACK, *configured))


async def addresses_of(host: str) -> list[Address]:
    """The addresses of a host name or address; none for an unknown name."""
    try:
        return [ipaddress.ip_address(host)]
    except ValueError:
        pass
    try:
        async with asyncio.timeout(_RESOLVE_S):
            address_infos = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError, TimeoutError:
        return []  # behind a proxy names may mean nothing here
    return [ipaddress.ip_address(str(address[0]).partition("%")[0]) for *_, address in address_infos]


def is_any_in_networks(addresses: Iterable[Address], networks: Iterable[str]) -> bool:
    """Whether any address is in any of the networks. Malformed networks are ignored."""
    known = []
    for text in networks:
        try:
            known.append(ipaddress.ip_network(text, strict=False))
        except ValueError:
            continue
    return any(address in network for address in addresses for network in known)
