"""Endpoints that say which published ports the firewalls keep closed (api/server/ENDPOINTS.md)."""

import re
from collections.abc import Awaitable, Callable, Sequence

from aiohttp import web

from api.errors import InvalidArgument
from api.server.backends import ClusterBackend
from api.server.http import Route, query_text, reply
from api.types.firewall import NodeFirewall

PORTS_MAX = 1000


def read_ports(request: web.Request) -> list[str]:
    """The further ports that the firewalls are asked about. Raises InvalidArgument."""
    ports = list(filter(None, query_text(request, "ports").split(",")))
    matches = [re.fullmatch(r"([1-9][0-9]{0,4})/(tcp|udp|sctp)", port) for port in ports]
    if len(ports) > PORTS_MAX or not all(match and int(match[1]) < 1 << 16 for match in matches):
        raise InvalidArgument(f"ports: must be at most {PORTS_MAX} ports such as 5432/tcp, separated by commas")
    return ports


def routes(
    backend: ClusterBackend,
    own_firewall: Callable[[], Awaitable[NodeFirewall]],
    all_firewalls: Callable[[Sequence[str]], Awaitable[list[NodeFirewall]]],
) -> list[Route]:
    """The routes of this area."""

    async def describe_firewall(request: web.Request) -> web.StreamResponse:
        return reply(request, await own_firewall())

    async def list_firewalls(request: web.Request) -> web.StreamResponse:
        backend.control()  # raises on a node that is no manager
        return reply(request, await all_firewalls(read_ports(request)))

    return [Route("GET", "/debug/firewall", describe_firewall), Route("GET", "/swarm/firewalls", list_firewalls)]
