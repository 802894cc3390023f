"""The routes of services, in the form for nodes. Pure."""

import contextlib
import hashlib
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from api.rules.labels import httplabels, httppolicy
from api.rules.labels.httplabels import HttpLabels
from api.rules.specs import constraints
from api.rules.stacks import rollbacks
from api.types.httpproxy import (
    CONFIG_ID,
    HostCertificate,
    HttpCertificate,
    HttpConfig,
    HttpListeners,
    HttpRoute,
    HttpUsers,
)
from api.types.objects import Node, Service, Task
from api.types.swarm import ServiceSpec
from manager.httpproxy.retained import original_name, routes_in_force
from manager.store.view import View


def config_of(view: View) -> HttpConfig:
    """The stored configuration, or the defaults."""
    return view.get(HttpConfig, CONFIG_ID) or HttpConfig(id=CONFIG_ID)


def routed_services(view: View) -> Iterator[tuple[Service, HttpLabels]]:
    """A service appears once for each of its routes."""
    for service in view.routed_services():
        for labels in httplabels.routes(service.spec.labels):
            yield service, labels


def find_taken_hosts(view: View, own: Sequence[Service], earlier: ServiceSpec) -> set[str]:
    """The host names of an earlier spec that the services `own` have given up, and that others have now."""
    own_hosts = {host for service in own for host in httplabels.hosts_of(service.spec)}
    if httplabels.hosts_of(earlier) <= own_hosts:  # the usual case needs no look at other services
        return set()
    return rollbacks.find_taken_hosts(earlier, own_hosts, (route for _, route in routed_services(view)))


def is_selected(config: HttpConfig, node: Node) -> bool:
    """Whether the operator wants the proxy on this node."""
    return constraints.are_satisfied(constraints.parse(config.constraints), node)


def listeners_of(view: View, node: Node) -> HttpListeners | None:
    """None if the node runs no proxy. Such a node gets no route and no private key."""
    config = config_of(view)
    return config.listeners if node.description is not None and is_selected(config, node) else None


def route_of(view: View, service: Service, tasks: Sequence[Task]) -> HttpRoute | None:
    in_force = routes_in_force(service, tasks)
    if not in_force:
        return None
    main = next(labels for labels in in_force if not labels.name)
    own = {task.id: httplabels.routes(task.labels) for task in tasks}
    hosts = dict.fromkeys(host for labels in in_force if labels.tls != httplabels.OFF for host in labels.hosts)
    stored = (view.get(HttpCertificate, host) for host in hosts)
    certificates = [
        _to_host_certificate(certificate) for certificate in stored if certificate is not None and certificate.pem
    ]
    # Beside tasks with long connections, such as WebSockets, a canary would get every new request.
    round_robin = service.canary is not None
    routes = [replace(_build_route(view, labels, main, own), round_robin=round_robin) for labels in in_force]
    replicated = service.spec.mode.replicated
    expects_tasks = not service.stopped_at and (replicated is None or replicated.replicas != 0)
    if not httplabels.needs_options(in_force):
        return replace(routes[0], certificates=certificates, expects_tasks=expects_tasks)
    return HttpRoute(
        hosts=list(dict.fromkeys(host for labels in in_force for host in labels.hosts)),
        paths=[],
        backend=main.backend,
        certificates=certificates,
        acme_thumbprint=max(route.acme_thumbprint for route in routes),
        expects_tasks=expects_tasks,
        routes=routes,
    )


def _build_route(
    view: View, labels: HttpLabels, main: HttpLabels, own: Mapping[str, Sequence[HttpLabels]]
) -> HttpRoute:
    """`own`: the routes with which each task was created."""
    original = labels._replace(name=original_name(labels))
    backends = {task_id: httplabels.backend_in(routes, original, main) for task_id, routes in own.items()}
    users, page = None, b""
    with contextlib.suppress(ValueError):  # the route then responds with 503, and the status says why
        users = users_of(view, labels)
    with contextlib.suppress(ValueError):
        page = page_of(view, labels)
    return HttpRoute(
        hosts=list(labels.hosts),
        paths=list(labels.paths),
        backend=labels.backend,
        outdated_backends={task_id: backend for task_id, backend in backends.items() if backend != labels.backend},
        tls=labels.tls != httplabels.OFF,
        sticky=labels.sticky,
        priority=labels.priority,
        acme_thumbprint=config_of(view).acme_thumbprint if labels.tls == httplabels.ACME else "",
        log=labels.log,
        name=labels.name,
        policy=labels.policy if labels.policy != httplabels.NO_POLICY else None,
        users=users,
        page=page,
    )


def users_of(view: View, labels: HttpLabels) -> HttpUsers | None:
    """None without basic authentication. Raises ValueError."""
    if not (name := labels.policy.users_secret):
        return None
    secret = view.dependency_named("secret", name)
    if secret is None:
        raise ValueError(f"secret {name!r} not found. Create it with: htpasswd -nB USER | docker secret create NAME -")
    try:
        return HttpUsers(id=secret.id, lines=httppolicy.read_users(secret.spec.data))
    except ValueError as error:
        raise ValueError(f"cannot use secret {name}: {error}") from None


def page_of(view: View, labels: HttpLabels) -> bytes:
    """Empty without a maintenance page. Raises ValueError."""
    if not (name := labels.policy.page_config):
        return b""
    config = view.dependency_named("config", name)
    if config is None:
        raise ValueError(f"config {name!r} not found. Create it with: docker config create NAME page.html")
    if len(config.spec.data) > httppolicy.PAGE_BYTES_MAX:
        raise ValueError(f"cannot use config {name}: the limit is {httppolicy.PAGE_BYTES_MAX} bytes")
    return config.spec.data


def _to_host_certificate(certificate: HttpCertificate) -> HostCertificate:
    digest = hashlib.sha256(certificate.id.encode() + certificate.pem).hexdigest()[:32]
    return HostCertificate(host=certificate.id, id=digest, pem=certificate.pem)
