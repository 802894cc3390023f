"""Where the proxies send the requests for a URL, as far as the store knows. Pure."""

import re

from api.rules.labels import httplabels
from api.rules.labels.httplabels import HttpLabels
from api.types.objects import Service
from manager.httpproxy.routes import routed_services
from manager.startup.serving import is_serving
from manager.store.view import View


def find_receiver(view: View, host: str, path: str) -> tuple[Service, HttpLabels] | None:
    """Returns the service and route that get the requests, among all that claim this host name and path prefix. The
    order is the proxy's: a service with a serving task, then the highest priority, then the lowest ID."""

    def precedence(claim: tuple[Service, HttpLabels]) -> tuple[bool, int, str]:
        service, route = claim
        return not any(map(is_serving, view.tasks_of_service(service.id))), -route.priority, service.id

    claims = [
        (service, route) for service, route in routed_services(view) if host in route.hosts and path in route.paths
    ]
    return min(claims, key=precedence, default=None)


def find_receiver_of_path(view: View, host: str, path: str) -> tuple[Service, HttpLabels] | None:
    """As `find_receiver`, for any path. The proxy ignores `//` and `/./`, and tries a wildcard only after the name."""
    tidy = re.sub(r"/(\.?/)+", "/", path) + "/"
    routes = [route for _, route in routed_services(view)]
    for name in (host, f"*.{host.partition('.')[2]}"):
        prefixes = [prefix for route in routes if name in route.hosts for prefix in route.paths]
        if matching := [prefix for prefix in prefixes if tidy.startswith(prefix)]:
            return find_receiver(view, name, max(matching, key=len))
    return None


def is_port_closed(view: View, service: Service, route: HttpLabels) -> bool:
    """Whether the route needs a port that all serving tasks have closed."""
    port = route.backend.port
    if route.policy.redirect or route.policy.maintenance:
        return False
    if len(httplabels.backend_ports(service.spec.labels)) < 2:
        return False  # nodes try a closed port again only up to a minute later, and this one is expected to open
    tasks = [task for task in view.tasks_of_service(service.id) if is_serving(task)]
    return bool(tasks) and all(port in task.status.closed_ports for task in tasks)
