"""Whether the swarm can serve a service's routes, and whether the proxy's ports are free. Pure."""

import re
from collections.abc import Iterator
from difflib import SequenceMatcher

from api.errors import Conflict, InvalidArgument
from api.rules.labels import accesscontrol, httplabels, httppolicy
from api.rules.labels.httplabels import HOST, PATH, PRIORITY, TLS, HttpLabels
from api.types.httpproxy import HttpConfig
from api.types.objects import Service
from api.types.swarm import PortConfig, ServiceSpec
from manager.httpproxy import dnssettings, x509
from manager.httpproxy.retained import routes_in_force
from manager.httpproxy.routes import config_of, page_of, routed_services, users_of
from manager.store.view import View

_OTHER_PORTS = "choose other ports for the proxy with shoal http set --http-port and --https-port"
_PROTECTION = re.compile(r"shoal\.(?:(?P<family>[^.]+)\.)??(?:routes?\.[^.]+\.)?(?:allow|basic-auth|forward-auth)")


def check_service(view: View, spec: ServiceSpec, service_id: str, now: int) -> None:
    """For a new spec; `service_id` is empty for a new service. Raises Conflict, InvalidArgument."""
    routes, config = httplabels.routes(spec.labels), config_of(view)
    taken = next(_proxy_ports(config, spec), None)
    if not routes and taken is None:
        return
    others = [(service, theirs) for service, theirs in routed_services(view) if service.id != service_id]
    if taken is not None and (routes or others):
        user = spec.name if routes else others[0][0].spec.name
        raise InvalidArgument(
            f"port '{taken.published_port}' is already in use by the HTTP proxy, for service '{user}'. "
            f"Publish another port, or {_OTHER_PORTS}"
        )
    if not routes:
        return
    check_ports(view, config, except_service=service_id)
    before = view.get(Service, service_id)
    _check_misspelled(spec, before)
    for labels in routes:
        for service, theirs in others:
            _check_overlap(labels, theirs, service)
        if labels.secret:
            _check_secret(view, labels, before, now)
        _check_references(view, labels)


def check_ports(view: View, config: HttpConfig, *, except_service: str = "") -> None:
    """Raises InvalidArgument if a service publishes a port of the proxy."""
    for service in view.all(Service):
        taken = next(_proxy_ports(config, service.spec, service), None)
        if taken is not None and service.id != except_service:
            raise InvalidArgument(
                f"the HTTP proxy needs port {taken.published_port}, which service '{service.spec.name}' publishes. "
                f"Remove that port, or {_OTHER_PORTS}"
            )


def is_retained(view: View, service: Service, secret: str) -> bool:
    """Whether the proxy protects earlier tasks of the service with this secret."""
    routes = routes_in_force(service, view.tasks_of_service(service.id))
    return any(labels.policy.users_secret.lower() == secret.lower() for labels in routes)


def _check_misspelled(spec: ServiceSpec, before: Service | None) -> None:
    """Such a label has no effect, and the route would be open. One that the service has had does not block updates."""
    had = [before.spec, before.previous_spec] if before is not None else []
    known = {name for old in had if old is not None for name in _ineffective_protections(old)}
    for name in _ineffective_protections(spec):
        if name in known:
            continue
        if name in spec.labels:
            raise InvalidArgument(
                f"unknown label {name[:300]!r} would leave the route open: its name must begin with {httplabels.PREFIX}"
            )
        if before is not None and name in before.spec.labels:
            raise InvalidArgument(
                f"label {name[:300]!r} is removed from the service, but stays on its containers, where it would leave "
                "the route open. To remove the access rule, also pass --container-label-rm"
            )
        raise InvalidArgument(
            f"container label {name[:300]!r} would leave the route open: {httplabels.WHERE_LABELS_BELONG}"
        )


def _ineffective_protections(spec: ServiceSpec) -> list[str]:
    names = [name for name in spec.task_template.container_spec.labels if name not in spec.labels]
    names += [name for name in spec.labels if not name.startswith(httplabels.PREFIX)]
    return [name for name in names if _resembles_protection(name)]


def _resembles_protection(label: str) -> bool:
    """With `http` left out or mistyped. Other labels, such as `shoal.env.ALLOW`, have a meaning of their own."""
    match = _PROTECTION.fullmatch(label.lower())
    if match is None:
        return False
    family = match["family"] or "http"
    return family.startswith("http") or SequenceMatcher(None, family, "http").ratio() >= 0.75


def find_warnings(spec: ServiceSpec) -> Iterator[str]:
    """About ways around the protection that the user expects."""
    routes = httplabels.routes(spec.labels)
    if not routes:
        return
    labels = [*spec.labels, *spec.task_template.container_spec.labels]
    if middleware := next((name for name in labels if re.match(r"traefik\.http\..*middlewares", name)), None):
        yield f"the proxy does not apply Traefik's middlewares, such as {middleware[:100]}: use {httplabels.PREFIX}*"
    # `shoal deploy` refuses these. The managers cannot, because a restore or rollback must bring back what has run.
    yield from map(accesscontrol.describe_bypass, accesscontrol.find_bypassing_ports(spec))


def _proxy_ports(config: HttpConfig, spec: ServiceSpec, service: Service | None = None) -> Iterator[PortConfig]:
    """With constraints, a port of mode host may be on a node without the proxy. A node reports a conflict itself."""
    ports: list[PortConfig] = []
    if spec.endpoint_spec is not None:
        ports += spec.endpoint_spec.ports
    if service is not None and service.endpoint is not None:
        ports += service.endpoint.ports
    ours = (config.listeners.http_port, config.listeners.https_port)
    for port in ports:
        if port.protocol == "tcp" and port.published_port in ours and not (port.on_host and config.constraints):
            yield port


def _check_overlap(labels: HttpLabels, theirs: HttpLabels, other: Service) -> None:
    host = next((host for host in labels.hosts if host in theirs.hosts), None)
    if host is None:
        return
    if path := next((path for path in labels.paths if path in theirs.paths), None):
        in_use = f"route {host}{path.rstrip('/')} is already in use by service '{other.spec.name}'"
        if labels.priority == theirs.priority:
            raise Conflict(f"{in_use}. Choose another {HOST} or {PATH}, or take it over with a higher {PRIORITY}")


def _check_references(view: View, labels: HttpLabels) -> None:
    """The service for forward authentication may be created later, as in a stack."""
    for option, read in ((httppolicy.BASIC_AUTH, users_of), (httppolicy.MAINTENANCE_PAGE, page_of)):
        try:
            read(view, labels)
        except ValueError as error:
            raise InvalidArgument(f"label {httplabels.PREFIX}{option}: {error}") from None
    if name := httplabels.dns_secret(labels.tls):
        try:
            dnssettings.load_settings(view, name)
        except ValueError as error:
            raise InvalidArgument(f"label {TLS}: {error}") from None


def _check_secret(view: View, labels: HttpLabels, before: Service | None, now: int) -> None:
    """An expired certificate does not block the updates and rollbacks of a service that already has it."""
    secret = view.dependency_named("secret", labels.secret)
    if secret is None:
        raise InvalidArgument(
            f"label {TLS}: secret {labels.secret!r} not found. Create it with: "
            "cat chain.pem key.pem | docker secret create NAME -"
        )
    try:
        bundle = x509.read_bundle(secret.spec.data)
    except ValueError as error:
        raise InvalidArgument(f"label {TLS}: cannot use secret {secret.spec.name}: {error}") from None
    had: set[str] = set()
    if before is not None:
        specs = (before.spec, before.previous_spec)
        had = {route.tls for spec in specs if spec for route in httplabels.routes(spec.labels)}
    if now >= bundle.not_after and labels.tls not in had:
        raise InvalidArgument(f"label {TLS}: cannot use secret {secret.spec.name}: {bundle.invalid_because(now)}")
    for host in labels.hosts:
        if not bundle.covers(host):
            names = ", ".join(bundle.names) or "no DNS name"
            raise InvalidArgument(
                f"label {TLS}: the certificate in secret {secret.spec.name} is not valid for {host}, only for {names}"
            )
