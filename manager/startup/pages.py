"""The requests that go straight to a task with a route, as the HTTP proxy would send them. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final
from urllib.parse import urljoin

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.labels.httplabels import HttpLabels
from api.rules.rollout.addresses import BEHIND_ACCESS_RULE
from api.types.httpproxy import HttpBackend
from api.types.labels import STACK_LABEL
from api.types.objects import Service, Task
from api.types.readiness import NO_SERVER_ERROR, ComparedPage, PageRequest
from api.types.stacks import StackRevision
from manager.httpproxy.routes import config_of, routed_services
from manager.startup import versions
from manager.startup.serving import is_serving
from manager.store.view import View

HOSTS_MAX: Final = 5
"""Each one is stored in the task, and may cost a request."""


def choose_direct_request(view: View, service: Service, route: HttpLabels, host: str) -> tuple[str, PageRequest] | None:
    """For the check after a rollout. Returns None unless the route has an access rule, and otherwise the address of the
    newest task that serves, or an empty one, with the request that a new task gets."""
    ingress = view.ingress()
    if ingress is None or not route.policy.controls_access or not _reaches_tasks(route, host):
        return None
    serving = filter(is_serving, view.tasks_of_service(service.id))
    task = max(serving, key=lambda task: (task.spec_version, task.id), default=None)
    address = "" if task is None else find_address(task, ingress.id)
    return address, _make_request(view, route, route.backend, host, "/")


def find_address(task: Task, network_id: str) -> str:
    for attachment in task.networks:
        if attachment.network_id == network_id and attachment.addresses:
            return attachment.addresses[0].partition("/")[0]
    return ""


def list_pages(view: View, service: Service, task: Task, old: Task) -> Iterator[ComparedPage]:
    """One for each route that both versions have: its first path, with the first host name that gets requests."""
    old_routes, own_routes = httplabels.routes(_find_last_labels(service, old)), httplabels.routes(old.labels)
    asked = set()
    for route in sorted(httplabels.routes(task.labels), key=lambda route: route.policy.controls_access):
        for host in route.hosts:
            before, old_host = _find_earlier_route(old_routes, route, host)
            if before is None or not _reaches_tasks(route, host) or not _reaches_tasks(before, old_host):
                continue
            # A protected path such as /admin may rely on the proxy's login, or do something that no visitor may.
            is_protected = route.policy.controls_access or before.policy.controls_access
            path = "/" if is_protected else route.paths[0]
            old_backend = httplabels.backend_in(own_routes, before, old_routes[0])
            if (host, path, route.backend) in asked:
                break
            asked.add((host, path, route.backend))
            yield ComparedPage(
                new=_make_request(view, route, route.backend, host, path),
                old=_make_request(view, before, old_backend, old_host, path),
                is_protected=is_protected,
            )
            break


def list_stack_hosts(view: View, service: Service) -> list[str]:
    """The host names that a front end in the service's stack may pass on to it."""
    stack = service.spec.labels.get(STACK_LABEL)
    routes = (route for other, route in routed_services(view) if other.spec.labels.get(STACK_LABEL) == stack)
    return sorted({host for route in routes for host in route.hosts if _reaches_tasks(route, host)})[:HOSTS_MAX]


def with_old_status(page: ComparedPage, service: Service, revision: StackRevision) -> ComparedPage:
    """Adds the response that the deployment has recorded before its first change, if the page worked then. Without a
    status, the record says only that it was no 5xx."""
    worked = [name for name, owner in revision.worked.items() if owner == service.spec.name]
    url = page.old.url.rstrip("/")
    if url in worked and url in revision.statuses:
        return replace(page, old_status=revision.statuses[url])
    if page.is_protected:  # the URL has had the proxy's own response
        direct = [name.removesuffix(BEHIND_ACCESS_RULE) for name in worked if name.endswith(BEHIND_ACCESS_RULE)]
        worked = [urljoin(name, "/").rstrip("/") for name in direct]
    return replace(page, old_status=NO_SERVER_ERROR) if url in worked else page


def _find_earlier_route(
    old_routes: Sequence[HttpLabels], route: HttpLabels, host: str
) -> tuple[HttpLabels | None, str]:
    """Also returns its host name. An address belongs to its route, so a renamed host has the name that it replaces."""
    same_path = [before for before in old_routes if route.paths[0] in before.paths]
    for before in same_path:
        if host in before.hosts and before.policy.redirect in ("", host):
            return before, host
    for before in same_path:
        if before.name == route.name and (replaced := httplabels.find_replaced_host(before, route, host)):
            return before, replaced
    return None, ""


def _find_last_labels(service: Service, old: Task) -> Mapping[str, str]:
    """A change of the routes alone replaces no task, so the task's own labels may be older than its last routes."""
    previous = service.previous_spec
    if previous is not None and versions.digest_of(previous.task_template) == versions.digest_of(old.spec):
        return previous.labels
    return old.labels


def _reaches_tasks(route: HttpLabels, host: str) -> bool:
    """The proxy itself responds during maintenance and with a redirect. A wildcard cannot be requested."""
    return not route.policy.maintenance and route.policy.redirect in ("", host) and not host.startswith("*")


def _make_request(view: View, route: HttpLabels, backend: HttpBackend, host: str, path: str) -> PageRequest:
    prefix = ""
    if route.policy.strip_prefix:
        prefixes = [prefix for prefix in route.policy.stripped or route.paths if path.startswith(prefix)]
        prefix = max(prefixes, key=len, default="").rstrip("/")
    # With several paths, the proxy may strip another prefix from each.
    paths = [path] if route.policy.strip_prefix else list(route.paths)
    claimed = {other for _, claim in routed_services(view) if host in claim.hosts for other in claim.paths}
    return PageRequest(
        url=config_of(view).listeners.origin(host, tls=route.tls != httplabels.OFF) + path,
        prefix=prefix,
        port=backend.port,
        h2c=backend.h2c,
        paths=paths,
        other_paths=sorted(claimed.difference(paths)),
    )
