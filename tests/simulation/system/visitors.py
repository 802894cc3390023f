"""The HTTP proxy and the routing mesh, for the requests with which a deployment tries its addresses.

The variable FAILS makes a program respond `with 500` or crash `after 12 s`. CLOSED names a port that it never opens.
A program responds with 502 while the service that CALLS names has no serving task. With SESSIONS, each request
changes its data.
"""

from __future__ import annotations

import itertools
import time
from functools import partial
from urllib.parse import urlsplit

WITH_500 = "with 500"
AFTER_12_S = "after 12 s"
CRASH_S = 12.0

_turns = itertools.count()


def routes(world, cluster, changing_tasks):
    """The endpoints of the product, with this module in place of its sockets. Release 0.3.1 has none."""
    try:
        from api.server.routers import deploychecks
        from api.types.readiness import ComposeContainers
        from daemon.features.deploychecks import responses
    except ImportError:
        return []

    async def status(address, url):
        return request(world, world.network.node_at(address), url)

    async def accepts(address, port):
        services = world.network.node_at(address).networks.services.values()
        return any(
            accepts_at(container, published.target)
            for service in services
            for published in service.ports
            if published.published == port
            for container in _find_backends(world, service)
        )

    async def no_listeners():
        return []

    async def no_compose_containers(project):
        return ComposeContainers()

    responses._fetch_status = status
    responses._accepts_connections = accepts
    of_service = partial(responses.probe_urls, cluster)
    return deploychecks.routes(
        cluster,
        no_listeners,
        of_service,
        partial(responses.closed_ports, cluster),
        changing_tasks,
        no_compose_containers,
    )


def accepts_at(container, port):
    return container.accepts and container.env.get("CLOSED") != str(port)


def request(world, host, url):
    """Returns the status that the proxy of the host gives. It takes turns among the tasks that accept."""
    parts = urlsplit(url)
    claims = [
        (service, route, len(prefix))
        for service in host.networks.routed()
        for route in service.http.served
        for prefix in route.paths
        if parts.hostname in route.hosts and f"{parts.path}/".startswith(prefix)
    ]
    if not claims:
        return 404
    service, route, _ = min(claims, key=_precedence)
    if route.policy is not None and route.policy.maintenance:
        return 503
    if route.users is not None:
        return 401
    backends = [found for found in _find_backends(world, service) if accepts_at(found, route.backend.port)]
    if not backends:
        return 503
    container = backends[next(_turns) % len(backends)]
    if container.env.get("SESSIONS"):
        session = container.host.volume_path(container.data_volume) / "session"
        session.touch()
        world.change_times_ns[session.stat().st_ino] = time.time_ns()
    called = container.env.get("CALLS")
    if called and not any(other.serving and other.env.get("FAILS") != WITH_500 for other in world.containers(called)):
        return 502
    return 500 if container.env.get("FAILS") == WITH_500 else 200


def _precedence(claim):
    service, route, prefix_length = claim
    return -prefix_length, not any(task.serving for task in service.tasks), -route.priority, service.id


def _find_backends(world, service):
    names = {task.name for task in service.tasks if task.serving}
    return [container for container in world.containers() if container.name in names]
