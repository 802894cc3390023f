"""The last lines of a deployment: the data's nodes, each URL with its response and certificate, and the ports."""

import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache, partial
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from api.client import sshconfig
from api.client.client import Client
from api.errors import ShoalError
from api.rules.labels import httplabels, publishing
from api.rules.labels.httplabels import HttpLabels
from api.rules.rollout.addresscheck import CERTIFICATE_S
from api.rules.rollout.addresses import describe_result
from api.types.firewall import NodeFirewall
from api.types.httpproxy import CertificateReport, RouteReport
from api.types.labels import PORT_CHECK
from api.types.mountsharing import has_writable_data
from api.types.readiness import PortRequest, PortResponse, UrlResponse
from api.types.servicestatus import ServiceReport
from api.types.swarm import PortConfig, ServiceSpec
from api.types.swarm_views import NodeView, ServiceView
from base import decoding
from cli.swarm.common import firewalls
from cli.swarm.common.connection import service_path
from cli.swarm.common.polling import Poll
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply import stops
from cli.swarm.deploy.model import StackService, mounts_of
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.replacement import is_periodic_or_job
from cli.swarm.deploy.swarm import replicas_of

_FAILED: Final = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE)
REASON_MAX: Final = 100
PORTS_MAX: Final = 10
NODES_MAX: Final = 5
_REASONS: Final = {
    "dns": "the name does not resolve",
    "connection": "the CA cannot connect to port 80 of the name's address",
    "unauthorized": "the name leads to another server",
    "caa": "the domain's CAA records do not allow this CA",
    "rateLimited": "the CA limits orders for this name or account",
}
"""By the type of ACME's error (RFC 8555 section 6.7), with which a report's error begins."""


Row = tuple[str, str]


def report(client: Client, plan: Plan, new_tasks: Collection[str], *, waits: bool) -> list[Row]:
    """Returns subjects, each with its state. An error only shortens the report. `new_tasks`: their IDs. `waits`: as
    `_fetch_responses`."""
    stack, changed = plan.stack, plan.changed - plan.stopped
    poll = Poll(CERTIFICATE_S if waits else 0)
    read_nodes = cache(partial(client.get, "/nodes", list[NodeView]))
    read_firewalls = cache(partial(firewalls.read, client))
    data: list[Callable[[], list[Row]]] = []
    urls: list[Callable[[], list[Row]]] = []
    ports: list[Callable[[], list[Row]]] = []
    killed: list[Callable[[], list[Row]]] = []
    for service in stack.services:
        spec, is_changed = service.spec, service.spec.name in changed
        if has_writable_data(mounts_of(spec)) and not spec.mode.is_job and is_changed:
            data.append(partial(_data_nodes, client, spec.name, read_nodes))
        if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
            ports.append(partial(_published_ports, client, spec.name, read_firewalls))
            if spec.name not in plan.current and not httplabels.routes(spec.labels):
                urls.append(partial(_port_urls, client, service, read_nodes, read_firewalls))
            if is_changed and replicas_of(spec, None) and not spec.mode.is_job:
                ports.append(partial(_closed_ports, client, spec.name))
        if httplabels.routes(spec.labels):
            urls.append(partial(_urls, client, spec, new_tasks, poll))
        if is_changed and stops.takes_requests(spec):
            killed.append(partial(_killed_tasks, client, spec))
    parts = [*data, *ports, *killed, *urls]
    rows: list[Row] = []
    last: list[Row] = []
    with client.read_ahead([*parts, *([read_nodes] if data else ()), *([read_firewalls] if urls else ())]):
        for part in parts:
            with contextlib.suppress(ShoalError):
                (last if part in urls else rows).extend(part())
        if proxy_ports := {_name_port_of(subject) for subject, _ in last if "://" in subject}:
            rows += [("routes", line) for line in firewalls.describe_filtered(read_firewalls(), proxy_ports)]
        if ports or proxy_ports:
            rows += [("firewall", line) for line in firewalls.describe_nodes(read_firewalls())]
    return [*rows, *last]


def list_idle(plan: Plan) -> Iterator[Row]:
    """The services that the deployment leaves without tasks, also those that it has not selected."""
    specs = {name: service.spec for name, service in plan.current.items() if name not in plan.removed_names}
    specs |= {service.spec.name: plan.spec(service) for service in plan.stack.services}
    stopped = plan.stopped
    for name, spec in sorted(specs.items()):
        if name in stopped:
            yield name, f"is stopped; shoal start {name} resumes it"
        elif not replicas_of(spec, None) and not is_periodic_or_job(spec):
            yield name, f"has 0 replicas; shoal scale {name}=1 starts one"


def _name_port_of(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.port or (443 if parts.scheme == 'https' else 80)}/tcp"


def by_subject(rows: Sequence[tuple[str, str]]) -> dict[str, str]:
    states: dict[str, str] = {}
    for subject, text in rows:
        states[subject] = f"{states[subject]}; {text}" if subject in states else text
    return states


def format_report(rows: Sequence[tuple[str, str]]) -> list[str]:
    width = max((len(subject) for subject, _ in rows), default=0)
    return [f"{subject:<{width}}  {text}" for subject, text in rows]


def _data_nodes(client: Client, service: str, read_nodes: Callable[[], list[NodeView]]) -> list[Row]:
    """The data stays where the first task has run, and the service's connections come from that node's address."""
    node_ids = {task.node_id for task in tasks_of(client, service) if task.node_id and task.status.state == "running"}
    if len(node_ids) > NODES_MAX:
        return [(service, f"has its data on {len(node_ids)} nodes")]
    names = sorted(node.shown_name for node in read_nodes() if node.id in node_ids)
    return [(service, f"has its data on {', '.join(names)}")] if names else []


def _killed_tasks(client: Client, spec: ServiceSpec) -> list[Row]:
    text = stops.describe_killed(spec, tasks_of(client, spec.name))
    return [(spec.name, text)] if text else []


def _urls(client: Client, spec: ServiceSpec, new_tasks: Collection[str], poll: Poll) -> list[Row]:
    responses, route = _fetch_responses(client, spec.name, poll)
    if route is None:
        return []
    routes = httplabels.routes(spec.labels)
    rows = [(response.url, describe_response(response, route, routes)) for response in responses]
    return [*rows, *describe_visitors_errors(route, new_tasks)]


def describe_visitors_errors(route: RouteReport, new_tasks: Collection[str]) -> list[Row]:
    """The check tries only the first page. The count decides nothing, because a crawler may cause all of them."""
    count = sum(errors for task_id, errors in route.task_errors.items() if task_id in new_tasks)
    what = "1 response" if count == 1 else f"{count} responses"
    text = f"its new version has given visitors {what} with a 5xx; see shoal logs --access {route.service}"
    return [(route.service, text)] if count else []


def _fetch_responses(client: Client, service: str, poll: Poll) -> tuple[list[UrlResponse], RouteReport | None]:
    """Waits for a certificate that is being ordered, and for the managers to learn why a request has failed."""
    read_reports = partial(client.get, "/swarm/status", list[ServiceReport], service=service)
    read_responses = partial(client.post, f"{service_path(service)}/responses", list[UrlResponse], None)
    while True:
        with client.read_ahead([read_reports, read_responses]):
            route, responses = read_reports()[0].http, read_responses()
        if route is None or poll.expired:
            return responses, route
        is_ordered = any(certificate.state == "missing" and not certificate.error for certificate in route.certificates)
        is_unexplained = not route.unavailable and any(response.status in _FAILED for response in responses)
        if not is_ordered and not is_unexplained:
            return responses, route
        poll.pause(1.0)


def _match_route(response: UrlResponse, routes: Sequence[HttpLabels]) -> HttpLabels | None:
    return httplabels.match(routes, response.host, f"{urlsplit(response.url).path.rstrip('/')}/")


def _is_refused_by_protection(response: UrlResponse, routes: Sequence[HttpLabels]) -> bool:
    route = _match_route(response, routes)
    is_refused = response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
    return is_refused and route is not None and route.policy.controls_access


def _redirect_target(response: UrlResponse, routes: Sequence[HttpLabels]) -> str:
    """The host name to which the proxy itself has redirected the request, if any."""
    route = _match_route(response, routes)
    if route is None or response.served_by or response.status != HTTPStatus.PERMANENT_REDIRECT:
        return ""
    return "" if route.policy.redirect == response.host else route.policy.redirect


def describe_response(response: UrlResponse, route: RouteReport, routes: Sequence[HttpLabels] = ()) -> str:
    certificates = (certificate for certificate in route.certificates if certificate.host == response.host)
    certificate = next(certificates, None) if response.url.startswith("https:") else None
    if certificate is not None and certificate.state == "missing" and not response.status:
        return _describe_certificate(certificate)  # the proxy refuses the handshake
    text = describe_result(response, _redirect_target(response, routes))
    if response.served_by:
        text += f" (from {response.served_by}, which has the same route)"
    elif response.status == HTTPStatus.SERVICE_UNAVAILABLE and route.unavailable:
        text += f" ({route.unavailable})"
    elif response.is_maintenance and response.status == HTTPStatus.SERVICE_UNAVAILABLE:
        text += " (the maintenance page is on)"
    elif response.is_maintenance and response.status == HTTPStatus.OK:  # the proxy applies the change a moment later
        text = "the maintenance page is being turned on"
    elif _is_refused_by_protection(response, routes):
        text += " (the route has an access rule, so open the page yourself to check it)"
    return text if certificate is None else f"{text}, {_describe_certificate(certificate)}"


def _describe_certificate(certificate: CertificateReport) -> str:
    if certificate.state == "valid":
        return f"certificate valid until {certificate.not_after[:10]}"
    what = "no certificate yet" if certificate.state == "missing" else "the certificate has expired"
    error = certificate.error or "it is being ordered"
    reason = _REASONS.get(error.partition(":")[0], error if len(error) <= REASON_MAX else f"{error[:REASON_MAX]}...")
    return f"{what}: {reason}. See shoal http"


def _published_ports(client: Client, service: str, read_firewalls: Callable[[], list[NodeFirewall]]) -> list[Row]:
    view = client.get(service_path(service), ServiceView)
    names = {f"{port.get('PublishedPort', 0)}/{port.get('Protocol', 'tcp')}" for port in view.endpoint.ports or ()}
    filtered = firewalls.describe_filtered(read_firewalls(), names)
    return [*_describe_ports(view), *((service, line) for line in filtered)]


def _port_urls(
    client: Client,
    service: StackService,
    read_nodes: Callable[[], list[NodeView]],
    read_firewalls: Callable[[], list[NodeFirewall]],
) -> list[Row]:
    """For a new service without a route: the URL of each port that responds to HTTP."""
    spec = service.spec
    if spec.labels.get(PORT_CHECK) == "false" or not spec.on_mesh or spec.mode.is_job:
        return []
    view = client.get(service_path(spec.name), ServiceView)
    published = decoding.convert(view.endpoint.ports or [], list[PortConfig])
    # A port with an address of its own may not be reachable at the manager's.
    ports = [
        port
        for port in publishing.choose_ports_to_try(spec.labels, published)
        if port not in publishing.values_by_port(spec.labels)
    ]
    if not ports:
        return []
    responses = client.post(f"{service_path(spec.name)}/port-responses", list[PortResponse], PortRequest(ports=ports))
    host = _name_host(client, read_nodes())
    # The manager has asked from within the host, so its response says nothing about the firewall.
    closed = {filtered.port for node in read_firewalls() for filtered in node.filtered}
    return [
        (spec.name, _describe_url(f"http://{host}:{response.port}", is_closed=f"{response.port}/tcp" in closed))
        for response in responses
        if response.status and host
    ]


def _describe_url(url: str, *, is_closed: bool) -> str:
    return f"will respond at {url} once that port is open" if is_closed else f"responds at {url}"


def _name_host(client: Client, nodes: Sequence[NodeView]) -> str:
    """The user reaches the client's manager, whereas the nodes' own addresses may be private."""
    host = client.target.url.hostname or ""
    if client.target.url.scheme == "ssh":
        host = sshconfig.find_host_name(host)
    elif client.target.is_local:
        host = next((node.status.addr or "" for node in nodes if node.status.state == "ready"), "")
    return f"[{host}]" if ":" in host else host


def _describe_ports(view: ServiceView) -> Iterator[tuple[str, str]]:
    """From the service's endpoint, which has the numbers that the swarm has chosen."""
    addresses = publishing.values_by_port(view.spec.get("Labels") or {})
    by_scope: dict[str, list[str]] = {}
    for port in view.endpoint.ports or ():
        number = port.get("PublishedPort", 0)
        scope = "its node" if port.get("PublishMode") == "host" else "every node"
        scope = f"{addresses[number]} of {scope}" if number in addresses else scope
        by_scope.setdefault(scope, []).append(f"{number or 'any'}/{port.get('Protocol', 'tcp')}")
    for scope, ports in by_scope.items():
        more = f" and {len(ports) - PORTS_MAX} more" if len(ports) > PORTS_MAX else ""
        yield view.spec["Name"], f"port {', '.join(ports[:PORTS_MAX])}{more} on {scope}"


def _closed_ports(client: Client, service: str) -> list[Row]:
    """Unless it was open before, that is no failure: many files publish ports that only some settings open."""
    text = "refuses connections: the program is starting, or listens elsewhere"
    closed = client.post(f"{service_path(service)}/closed-ports", list[int], None)
    return [(service, f"port {port}/tcp {text}") for port in closed]
