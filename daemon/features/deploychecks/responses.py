"""Tries a service as a visitor would: its URLs at one of the HTTP proxies, and its published ports."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from http import HTTPStatus
from typing import TYPE_CHECKING

from api.rules.labels import httplabels, publishing
from api.types.objects import Node, NodeState, Service
from api.types.readiness import RESPONSE_S, PageRequest, PortRequest, PortResponse, UrlResponse
from base.hostport import join_host_port
from daemon.features.deploychecks import connections

if TYPE_CHECKING:
    from daemon.swarm.swarm import Swarm


RequestStatus = Callable[[str, PageRequest], Awaitable[int]]


async def probe_urls(swarm: Swarm, request_status: RequestStatus, service: Service) -> list[UrlResponse]:
    """One for each host name of each route, with its first path. The names need not resolve yet. `request_status`: asks
    a task directly, for a route whose access rule turns the check away."""
    # A host without a swarm does not load the manager.
    from daemon.features.deploychecks.pages import PageCheck
    from manager.httpproxy.routes import config_of, listeners_of
    from manager.overview import destinations
    from manager.startup.pages import choose_direct_request

    view, own_id = swarm.manager().store.view(), swarm.info().node_id
    ready = [node for node in view.all(Node) if node.status.state is NodeState.READY]
    proxies = [node for node in ready if listeners_of(view, node) is not None]
    proxy = min(proxies, key=lambda node: (node.id != own_id, node.spec.availability != "active"), default=None)
    address = "" if proxy is None else proxy.status.addr
    reaches_tasks = proxy is not None and proxy.id == own_id  # other nodes may lack the ingress sandbox
    responses, direct = [], []

    async def ask_task(response: UrlResponse, task_address: str, request: PageRequest) -> None:
        response.task_status = (
            await request_status(task_address, request) if task_address else HTTPStatus.BAD_GATEWAY.value
        )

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
            elif (
                reaches_tasks
                and not response.served_by
                and (found := choose_direct_request(view, service, route, host))
            ):
                direct.append(ask_task(response, *found))
            responses.append(response)
    checks = [PageCheck(view, service, address, response) for response in responses if not response.error]
    await asyncio.gather(*direct, *(check.run() for check in checks))
    return responses


async def closed_ports(swarm: Swarm, service: Service) -> list[int]:
    """The published ports that accept no connection, among those that can be tried."""
    addresses = _find_port_addresses(swarm, service)
    accepted = await asyncio.gather(*map(connections.accepts_connections, addresses.values(), addresses, strict=True))
    return [port for port, accepts in zip(addresses, accepted, strict=True) if not accepts]


async def probe_ports(swarm: Swarm, service: Service, request: PortRequest) -> list[PortResponse]:
    """Requests `/` at those of the named ports that the service publishes, and that can be tried."""
    addresses = _find_port_addresses(swarm, service)
    timeout_s = connections.SLOW_RESPONSE_S if request.is_patient else RESPONSE_S
    return await asyncio.gather(
        *(_probe_port(addresses[port], port, timeout_s) for port in addresses if port in request.ports)
    )


def _find_port_addresses(swarm: Swarm, service: Service) -> dict[int, str]:
    if service.endpoint is None:
        return {}
    values, own = publishing.values_by_port(service.spec.labels), swarm.info().node_addr
    of_nodes = {node.status.addr for node in swarm.manager().store.view().all(Node)}
    ports = publishing.choose_ports_to_try(service.spec.labels, service.endpoint.ports)
    found = {port: choose_address(values[port], of_nodes) if port in values else own for port in ports}
    return {port: address for port, address in found.items() if address}


def choose_address(value: str, of_nodes: Collection[str]) -> str:
    """For a port's label. A stack's certificate can write any address there, so only those of this host and of the
    nodes are tried. Returns an empty string if it has none."""
    addresses = publishing.list_addresses_to_try(value)
    return next((address for address in addresses if address in of_nodes or connections.is_own(address)), "")


async def _probe_port(address: str, port: int, timeout_s: float) -> PortResponse:
    try:
        async with asyncio.timeout(timeout_s):
            head = await connections.fetch_head(address, f"http://{join_host_port(address, port)}/")
    except TimeoutError:
        return PortResponse(port=port, is_timeout=True)
    except OSError, ValueError:
        return PortResponse(port=port)
    return PortResponse(port=port, status=head.status)
