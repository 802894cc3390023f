"""Tries a service as a visitor would: its URLs at one of the HTTP proxies, and its published ports."""

from __future__ import annotations

import asyncio
import re
import ssl
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from api.rules import httplabels, publishing
from api.types.objects import Node, NodeState, Service
from api.types.readiness import UrlResponse

if TYPE_CHECKING:
    from daemon.swarm.swarm import Swarm

RESPONSE_S: Final = 5.0
CONNECT_S: Final = 1.5
USER_AGENT: Final = "shoal-deploy"
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] (\d{3})")


async def probe_urls(swarm: Swarm, service: Service) -> list[UrlResponse]:
    """One for each host name of each route, with its first path. The names need not resolve yet."""
    # A host without a swarm does not load the manager.
    from manager.httpproxy.routes import config_of, listeners_of
    from manager.overview import destinations

    view, own_id = swarm.manager().store.view(), swarm.info().node_id
    ready = [node for node in view.all(Node) if node.status.state is NodeState.READY]
    proxies = [node for node in ready if listeners_of(view, node) is not None]
    proxy = min(proxies, key=lambda node: (node.id != own_id, node.spec.availability != "active"), default=None)
    address = "" if proxy is None else proxy.status.addr
    responses = []
    for route in httplabels.routes(service.spec.labels):
        for host in route.hosts:
            origin = config_of(view).listeners.origin(host, tls=route.tls != httplabels.OFF)
            response = UrlResponse(url=origin + route.paths[0].rstrip("/"), host=host)
            receiver, receiving_route = destinations.find_receiver(view, host, route.paths[0]) or (service, route)
            response.served_by = "" if receiver.id == service.id else receiver.spec.name
            response.is_maintenance = bool(receiving_route.policy.maintenance)
            # A request would make the proxy report the service as refusing, although no visitor uses that route.
            if destinations.is_port_closed(view, receiver, receiving_route):
                response.error = f"port {receiving_route.backend.port} is closed"
            responses.append(response)
    await asyncio.gather(*(_probe_address(address, response) for response in responses if not response.error))
    return responses


async def closed_ports(swarm: Swarm, service: Service) -> list[int]:
    """The published ports that accept no connection, among those that can be tried."""
    if service.endpoint is None:
        return []
    address = swarm.info().node_addr
    ports = publishing.choose_ports_to_try(service.spec.labels, service.endpoint.ports)
    addresses = [
        publishing.LOCALHOST if publishing.is_on_localhost(service.spec.labels, port) else address for port in ports
    ]
    accepted = await asyncio.gather(*map(_accepts_connections, addresses, ports))
    return [port for port, accepts in zip(ports, accepted, strict=True) if not accepts]


async def _accepts_connections(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(address, port)
    except OSError:  # also a timeout
        return False
    writer.close()
    return True


async def _probe_address(address: str, response: UrlResponse) -> None:
    """Fills in the status or the error."""
    if not address:
        response.error = "no node that is up runs the HTTP proxy"
    elif response.host.startswith("*"):
        response.error = "a wildcard is not requested"
    else:
        try:
            async with asyncio.timeout(RESPONSE_S):
                response.status = await _fetch_status(address, response.url)
        except TimeoutError:
            response.error = f"no response within {RESPONSE_S:g} s"
        except (OSError, ValueError) as error:
            response.error = f"no response from the proxy at {address}: {error}"


async def _fetch_status(address: str, url: str) -> int:
    """The labels' checks allow no character in a host name or a path that could end a line."""
    parts, context = urlsplit(url), None
    if parts.scheme == "https":
        # The request has no secret, and the managers report the certificate's state.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    port = parts.port or (443 if context else 80)
    reader, writer = await asyncio.open_connection(
        address, port, ssl=context, server_hostname=parts.hostname if context else None
    )
    try:
        headers = f"Host: {parts.netloc}\r\nUser-Agent: {USER_AGENT}\r\nAccept: */*\r\nConnection: close\r\n"
        writer.write(f"GET {parts.path}/ HTTP/1.1\r\n{headers}\r\n".encode())
        match = _STATUS_LINE.match(await reader.readline())
    finally:
        writer.transport.abort()
    if match is None:
        raise ValueError("it has closed the connection")
    return int(match[1])
