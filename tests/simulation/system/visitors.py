"""The HTTP proxy and the routing mesh, for the requests with which a deployment tries its addresses.

The variable FAILS makes a program respond with an error or crash `after 12 s`. CLOSED names a port that it never opens.
A program responds with 502 while the service that CALLS names has no serving task. With SESSIONS, each request
changes its data.
"""

import asyncio
import itertools
import time
from functools import partial
from urllib.parse import urljoin, urlsplit

from tests.simulation.system.loop import current_process

WITH_500 = "with 500"
WITH_404 = "with 404"
WITH_401 = "with 401"
WITH_LOOP = "with a loop"
WITH_500_FOR_VISITORS = "with 500 once it has traffic"
"""So its node does not hold the task, and only the verdict finds the error."""
WITH_404_FOR_VISITORS = "with 404 once it has traffic"
ONLY_FOR_VISITORS = (WITH_500_FOR_VISITORS, WITH_404_FOR_VISITORS)
WITH_503 = "with 503"
WHILE_WARMING_UP = "with 503 for 40 s"
FOR_45_S = "with 500 for 45 s"
WITH_OLD_BACKEND = "with 500 if the called service has another setting"
BY_HANGING = "by hanging"
FOR_OTHER_HOSTS = "with 400 for another host name"
WITH_LOGIN = "with a redirect to its login"
BEHIND_LOGIN = "with 500 at its login"
LOGIN, SEE_OTHER = "/login", 303
HANGS, HANG_S = 599, 30
"""In place of a status."""
_AT_LOGIN = {WITH_LOGIN: 200, BEHIND_LOGIN: 500}
_FIRST_ERRORS = {WHILE_WARMING_UP: (503, 40), FOR_45_S: (500, 45)}
_STATUSES = {WITH_500_FOR_VISITORS: 500, WITH_503: 503, WITH_500: 500, WITH_404: 404, WITH_401: 401, WITH_LOOP: 302}
_STATUSES |= {BY_HANGING: HANGS, WITH_404_FOR_VISITORS: 404}
AFTER_12_S = "after 12 s"
CRASH_S = 12.0

_turns = itertools.count()
_backend_turns = itertools.count()


def routes(world, host, cluster, data_changes):
    """The endpoints of the product, with this module in place of its sockets. Release 0.3.1 has none."""
    try:
        from api.server.routers import deploychecks
        from api.types.readiness import ComposeContainers
        from daemon.features.deploychecks import connections, responses
    except ImportError:
        return []

    def host_at(address):
        return current_process().computer if address == "127.0.0.1" else world.network.node_at(address)

    async def fetch_head(address, url, cookies=""):
        if (port := urlsplit(url).port) is not None:
            return connections.ResponseHead(request_port(world, host_at(address), port))
        status = request(world, world.network.node_at(address), url)
        return connections.ResponseHead(await delay(status), locate(status, url))

    async def accepts(address, port):
        return any(accepts_at(container, 80) for container in _find_published(world, host_at(address), port))

    async def no_listeners():
        return []

    async def no_compose_containers(project):
        return ComposeContainers()

    connections.fetch_head = fetch_head
    connections.accepts_connections = accepts
    of_service = partial(responses.probe_urls, cluster, host.networks.request_status)
    return deploychecks.routes(
        cluster,
        no_listeners,
        of_service,
        partial(responses.closed_ports, cluster),
        partial(responses.probe_ports, cluster),
        data_changes and data_changes.list_changing_tasks,
        no_compose_containers,
        *([data_changes.is_data_untouched] if hasattr(data_changes, "is_data_untouched") else []),
    )


async def delay(status):
    if status == HANGS:
        await asyncio.sleep(HANG_S)
    return status


def locate(status, url):
    return urljoin(url, LOGIN) if status == SEE_OTHER else url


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
    return respond(world, backends[next(_turns) % len(backends)], url)


def request_port(world, host, port):
    """Returns the status, or 0 for a refused connection. Unlike the proxy, the routing mesh tries no second task."""
    backends = _find_published(world, host, port)
    container = backends[next(_turns) % len(backends)] if backends else None
    return respond(world, container) if container is not None and accepts_at(container, 80) else 0


def _find_published(world, host, port):
    services = [
        found
        for found in host.networks.services.values()
        if any(one.published == port for one in [*found.ports, *found.placed])
    ]
    return [container for service in services for container in _find_backends(world, service)]


def respond(world, container, url=""):
    """Returns the status. `world.glitch` may replace it, but not for a visitor."""
    status = _choose_status(world, container, urlsplit(url))
    return world.glitch(container, status) if url.endswith("/") else status


def _choose_status(world, container, url):
    if container.env.get("SESSIONS"):
        session = container.host.volume_path(container.data_volume) / "session"
        session.touch()
        world.change_times_ns[session.stat().st_ino] = time.time_ns()
    called = container.env.get("CALLS")
    broken = (WITH_500, WITH_500_FOR_VISITORS)
    if called and not any(other.serving and other.env.get("FAILS") not in broken for other in world.containers(called)):
        return 502
    fails = container.env.get("FAILS")
    if fails == FOR_OTHER_HOSTS:
        return 200 if url.hostname.startswith("shop.") else 400
    if fails in _AT_LOGIN:
        return _AT_LOGIN[fails] if url.path == LOGIN else SEE_OTHER
    if fails in _FIRST_ERRORS:
        status, duration_s = _FIRST_ERRORS[fails]
        return status if time.time_ns() - container.started_ns < duration_s * 1e9 else 200
    if fails == WITH_OLD_BACKEND:
        return 200 if _choose_backend(world, container, called).env["SETTING"] == container.env["SETTING"] else 500
    return _STATUSES.get(fails, 200)


def _choose_backend(world, container, name):
    """As the service's virtual IP does, it takes turns among the tasks that have traffic."""
    entries = [entry for entry in container.host.networks.services.values() if entry.name == name]
    backends = _find_backends(world, entries[0])
    return backends[next(_backend_turns) % len(backends)]


def _precedence(claim):
    service, route, prefix_length = claim
    return -prefix_length, not any(task.serving for task in service.tasks), -route.priority, service.id


def _find_backends(world, service):
    names = {task.name for task in service.tasks if task.serving}
    return [container for container in world.containers() if container.name in names]
