"""The state of routes, certificates and proxies, for the commands, the doctor and the web UI. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.labels import httplabels, httppolicy
from api.rules.labels.httplabels import INTERNAL, OFF, PORT, SECRET, TLS, HttpLabels, dns_secret, is_acme
from api.types.httpproxy import (
    SET_PUBLIC_CA,
    CertificateReport,
    HttpCertificate,
    HttpConfig,
    HttpReport,
    NamedRouteReport,
    ProxyReport,
    RouteReport,
)
from api.types.labels import MAINTENANCE
from api.types.objects import Node, NodeState, Service, TaskState
from api.types.overview import Problem
from api.types.usage import NodeUsage
from base.clock import NS, rfc3339nano
from manager.httpproxy import renewal
from manager.httpproxy.routes import config_of, is_selected, routed_services, users_of
from manager.spec.checks import as_down, node_problem, service_problem, swarm_problem
from manager.store.view import View

EXPIRY_WARNING_NS: Final = 21 * 86400 * NS
"""For certificates in secrets, which the operator has to renew."""


def swarm_report(view: View, usages: Mapping[str, NodeUsage], now: int) -> HttpReport:
    config = config_of(view)
    services = sorted(
        (service for service, labels in routed_services(view) if not labels.name), key=lambda service: service.spec.name
    )
    proxies = [_report_proxy(node, usages.get(node.id)) for node in _proxy_nodes(view)]
    return HttpReport(
        http_port=config.listeners.http_port,
        https_port=config.listeners.https_port,
        constraints=config.constraints,
        trusted_proxies=config.listeners.trusted_proxies,
        acme_directory=config.acme.directory,
        acme_terms_accepted=config.acme.terms_accepted,
        acme_email=config.acme.email,
        routes=[route for service in services if (route := route_report(view, service, usages, now)) is not None],
        proxies=sorted(proxies, key=lambda proxy: proxy.node),
        access_log=config.listeners.access_log,
        proxy_protocol=config.listeners.proxy_protocol,
    )


def route_report(view: View, service: Service, usages: Mapping[str, NodeUsage], now: int) -> RouteReport | None:
    routes = httplabels.routes(service.spec.labels)
    if not routes:
        return None
    labels, config, chosen = routes[0], config_of(view), renewal.tls_sources_by_host(view)
    proxies = [usage.http_proxy for usage in usages.values() if usage.http_proxy is not None]
    counts = [proxy.services[service.id] for proxy in proxies if service.id in proxy.services]
    return RouteReport(
        service=service.spec.name,
        urls=list_urls(config, labels),
        port=labels.backend.port,
        tls=labels.tls,
        certificates=[
            _report_certificate(view, config, host, chosen.get(host, route.tls), now)
            for host, route in _with_tls(routes).items()
        ],
        requests=sum(count.requests for count in counts),
        errors=sum(count.errors for count in counts),
        unavailable=_why_unavailable(view, service, routes, usages),
        holds_requests=any(service.id in proxy.holding for proxy in proxies) and not labels.policy.maintenance,
        refuses=bool(_describe_refused_connections(view, service, routes, usages)) and not labels.policy.maintenance,
        options=httppolicy.options_in_effect(labels.policy),
        named_routes=[
            NamedRouteReport(
                name=route.name,
                urls=list_urls(config, route),
                port=route.backend.port,
                options=httppolicy.options_in_effect(route.policy),
            )
            for route in routes[1:]
        ],
        task_errors={
            task.id: errors
            for task in view.tasks_of_service(service.id)
            if (errors := sum(proxy.task_errors.get(task.id, 0) for proxy in proxies))
        },
    )


def _with_tls(routes: Sequence[HttpLabels]) -> dict[str, HttpLabels]:
    """A route for each host name that needs a certificate."""
    return {host: labels for labels in routes if labels.tls != OFF for host in labels.hosts}


def _why_unavailable(
    view: View, service: Service, routes: Sequence[HttpLabels], usages: Mapping[str, NodeUsage]
) -> str:
    if routes[0].policy.maintenance:
        return f"the label {MAINTENANCE} is set"
    if service.stopped_at:
        return "the service is stopped"
    if not _has_running_task(view, service):
        return "no task is running and healthy"
    refused = _describe_refused_connections(view, service, routes, usages)
    return _why_cannot_authenticate(view, routes) or (refused and f"{refused}; {_listen_hint(routes)}")


def _has_running_task(view: View, service: Service) -> bool:
    return any(task.status.state is TaskState.RUNNING for task in view.tasks_of_service(service.id))


def _why_cannot_authenticate(view: View, routes: Sequence[HttpLabels]) -> str:
    for labels in routes:
        try:
            users_of(view, labels)
        except ValueError as error:
            return f"{httppolicy.BASIC_AUTH}: {error}"
        if (wanted := labels.policy.forward_auth) is not None:
            service = view.service_named(wanted.service)
            if service is None or httplabels.parse_main_route(service.spec.labels) is None:
                return f"{httppolicy.FORWARD_AUTH}: there is no service {wanted.service} with a route"
            if not _has_running_task(view, service):
                return f"{httppolicy.FORWARD_AUTH}: no task of {wanted.service} is running and healthy"
    return ""


def _describe_refused_connections(
    view: View, service: Service, routes: Sequence[HttpLabels], usages: Mapping[str, NodeUsage]
) -> str:
    ids = (key for key, usage in usages.items() if usage.http_proxy and service.id in usage.http_proxy.unreachable)
    names = sorted(
        node.shown_name for key in ids if (node := view.get(Node, key)) and node.status.state is NodeState.READY
    )
    return f"no task accepts connections to port {_format_ports(routes)} from {', '.join(names)}" if names else ""


def _listen_hint(routes: Sequence[HttpLabels]) -> str:
    return (
        f"the program may be frozen; otherwise check the label {PORT}, and that it listens on "
        f"0.0.0.0:{_format_ports(routes)}"
    )


def _format_ports(routes: Sequence[HttpLabels]) -> str:
    return " or ".join(dict.fromkeys(str(labels.backend.port) for labels in routes))


def list_urls(config: HttpConfig, labels: HttpLabels) -> list[str]:
    origins = (config.listeners.origin(host, tls=labels.tls != OFF) for host in labels.hosts)
    return [origin + path.rstrip("/") for origin in origins for path in labels.paths]


def _report_certificate(view: View, config: HttpConfig, host: str, tls: str, now: int) -> CertificateReport:
    certificate = view.get(HttpCertificate, host) or HttpCertificate(id=host)
    source = renewal.source_of(view, config, tls)
    order = renewal.order_of(certificate, source)
    error = order.error if order is not None else ""
    if is_acme(tls) and view.is_rehearsal:
        error = "" if now < certificate.not_after else "a rehearsal orders no certificates"
    elif not source and is_acme(tls):
        error = "the CA's terms of service are not accepted" if config.acme.directory else "no ACME directory is set"
    elif tls.startswith(SECRET) and not source:
        error = f"secret {tls.removeprefix(SECRET)} does not exist"
    renews = bool(certificate.pem and source) and not source.startswith(SECRET)
    return CertificateReport(
        host=host,
        state="missing" if not certificate.pem else "valid" if now < certificate.not_after else "expired",
        not_after=_format_time(certificate.not_after),
        renews_at=_format_time(renewal.renews_at(certificate) if renews else 0),
        error=error,
        retry_at=_format_time(max(order.retry_at, order.retry_after) if order is not None else 0),
        tls=tls,
    )


def _format_time(ns: int) -> str:
    return rfc3339nano(ns) if ns else ""


def _proxy_nodes(view: View) -> list[Node]:
    config = config_of(view)
    return [node for node in view.all(Node) if is_selected(config, node)] if any(routed_services(view)) else []


def _report_proxy(node: Node, usage: NodeUsage | None) -> ProxyReport:
    name = node.shown_name
    if usage is None or usage.http_proxy is None or node.status.state is not NodeState.READY:
        return ProxyReport(node=name, state="unknown", error="")
    return ProxyReport(node=name, state="failed" if usage.http_proxy.error else "running", error=usage.http_proxy.error)


# --- problems ---------------------------------------------------------------------------------------------------------


def proxy_problems(view: View, usages: Mapping[str, NodeUsage]) -> Iterator[Problem]:
    nodes = _proxy_nodes(view)
    if not nodes and any(routed_services(view)):
        why = f"no node meets its constraints: {', '.join(config_of(view).constraints)}"
        hint = "change a node's labels, or the constraints with shoal http set --constraint"
        yield as_down(swarm_problem("proxy", "No node runs the HTTP proxy", why, hint))
    for node in nodes:
        proxy = _report_proxy(node, usages.get(node.id))
        if proxy.error:
            what = f"The HTTP proxy on {proxy.node} has failed"
            yield node_problem("proxy", node, what, proxy.error)
    unreachable = {key for usage in usages.values() if usage.http_proxy for key in usage.http_proxy.unreachable}
    for service in view.all(Service):
        if httplabels.HOST not in service.spec.labels and not httplabels.is_misplaced(service.spec):
            continue
        name, routes = service.spec.name, httplabels.routes(service.spec.labels)
        if httplabels.is_misplaced(service.spec):
            why = f"{httplabels.HOST} is a label of its containers"
            yield service_problem("no-route", service, f"{name} has no route", why, httplabels.WHERE_LABELS_BELONG)
        elif why := _why_cannot_authenticate(view, routes):
            yield service_problem("route", service, f"Requests for {name} get a 503", why)
        elif (
            routes
            and service.id in unreachable
            and (why := _describe_refused_connections(view, service, routes, usages))
        ):
            yield service_problem("route", service, f"Requests for {name} get a 503", why, hint=_listen_hint(routes))


def service_problems(view: View, service: Service, now: int) -> Iterator[Problem]:
    """A site without a valid certificate is `http`. One whose certificate still works is `certificates`."""
    config, name = config_of(view), service.spec.name
    for host, labels in _with_tls(httplabels.routes(service.spec.labels)).items():
        report = _report_certificate(view, config, host, labels.tls, now)
        stored = view.get(HttpCertificate, host)
        expires_soon = labels.secret and stored is not None and stored.not_after - now < EXPIRY_WARNING_NS
        if not (report.error or report.state == "expired" or expires_soon):
            continue
        what = {
            "missing": f"{name} has no certificate for {host}",
            "expired": f"The certificate of {host} has expired",
            "valid": f"The certificate of {host} expires on {report.not_after[:10]}, and was not renewed",
        }[report.state]
        hint = _certificate_hint(config, labels, host, report.error)
        problem = service_problem("certificate", service, what, report.error, hint, part=host)
        yield replace(problem, about="certificates") if report.state == "valid" else as_down(problem)


_REFUSALS = {
    "caa": "the domain's CAA records do not allow this CA: add one for it",
    "rateLimited": "the CA limits orders for this name or account: wait, and order no more meanwhile",
    "invalidContact": "the CA refuses the contact address: shoal http set --acme-email ADDRESS",
    "externalAccountRequired": "this CA needs an external account, which Shoal does not support: choose another CA",
}
"""By ACME's error type, for refusals that have nothing to do with reaching a node."""


def _certificate_hint(config: HttpConfig, labels: HttpLabels, host: str, error: str) -> str:
    if labels.secret:
        return f"create a secret with a new certificate, and name it in the label {TLS}"
    if labels.tls == INTERNAL:
        return "the leader renews it: check that the swarm has one"
    if not config.acme.terms_accepted:
        command = "shoal http set --accept-terms" if config.acme.directory else SET_PUBLIC_CA
        return f"choose a CA with {command}, or set the label {TLS}={INTERNAL}"
    code = error.partition(":")[0]
    if code in _REFUSALS:
        fix = _REFUSALS[code]
    elif secret := dns_secret(labels.tls):
        fix = f"every manager needs lego, and must reach the CA and the DNS provider of secret {secret}"
    elif not error.startswith(f"cannot reach {config.acme.directory}"):
        fix = f"the CA must reach a node at http://{host}"
    elif "certificate verify failed" in error:
        fix = "for a private CA, give the root certificate of its server with shoal http set --acme-ca-file FILE"
    else:
        fix = "every manager must reach the CA: check its address, DNS and firewalls"
    return f"{fix}. The order is retried; shoal http renew {host} retries it now"
