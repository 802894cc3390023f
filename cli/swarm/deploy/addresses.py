"""The last lines of a deployment: each URL with its response and certificate, and the published ports."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.httpproxy import CertificateReport, RouteReport
from api.types.readiness import UrlResponse
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import ServiceView
from api.wire import httplabels, publishing
from cli import output
from cli.swarm.common.connection import service_path
from cli.swarm.common.polling import Poll
from cli.swarm.deploy.model import Stack

CERTIFICATE_S: Final = 10.0
"""Most orders take less. The command does not wait for a slow one."""
REASON_MAX: Final = 100
PORTS_MAX: Final = 10
_REASONS: Final = {
    "dns": "the name does not resolve",
    "connection": "the CA cannot connect to port 80 of the name's address",
    "unauthorized": "the name leads to another server",
    "caa": "the domain's CAA records do not allow this CA",
    "rateLimited": "the CA limits orders for this name or account",
}
"""By the type of ACME's error (RFC 8555 section 6.7), with which a report's error begins."""


def report(client: Client, stack: Stack) -> list[str]:
    """The deployment has succeeded, so an error here only shortens the report."""
    urls: list[tuple[str, str]] = []
    ports: list[tuple[str, str]] = []
    poll = Poll(CERTIFICATE_S)
    for service in stack.services:
        spec = service.spec
        with contextlib.suppress(ShoalError):
            if spec.endpoint_spec is not None and spec.endpoint_spec.ports:
                ports += _ports(client.get(service_path(spec.name), ServiceView))
            if httplabels.routes(spec.labels):
                urls += _urls(client, spec.name, poll)
    width = max((len(subject) for subject, _ in (*urls, *ports)), default=0)
    return [f"{subject:<{width}}  {text}" for subject, text in (*urls, *ports)]


def _urls(client: Client, service: str, poll: Poll) -> Iterator[tuple[str, str]]:
    while True:
        route = client.get("/swarm/status", list[ServiceReport], service=service)[0].http
        if route is None:
            return
        is_ordered = any(found.state == "missing" and not found.error for found in route.certificates)
        if not is_ordered or poll.expired:
            break
        poll.pause()
    for response in client.post(f"{service_path(service)}/responses", list[UrlResponse], None):
        yield response.url, state(response, route)


def state(response: UrlResponse, route: RouteReport) -> str:
    certificates = (found for found in route.certificates if found.host == response.host)
    certificate = next(certificates, None) if response.url.startswith("https:") else None
    if certificate is not None and certificate.state == "missing" and not response.status:
        return _certificate(certificate)  # the proxy refuses the handshake
    text = response.error or _status(response.status)
    if response.status == HTTPStatus.SERVICE_UNAVAILABLE and route.unavailable:
        text += f" ({route.unavailable})"
    return text if certificate is None else f"{text}, {_certificate(certificate)}"


def _status(code: int) -> str:
    try:
        return f"{code} {HTTPStatus(code).phrase}"
    except ValueError:
        return str(code)


def _certificate(certificate: CertificateReport) -> str:
    if certificate.state == "valid":
        return f"certificate valid until {certificate.not_after[:10]}"
    what = "no certificate yet" if certificate.state == "missing" else "the certificate has expired"
    error = certificate.error or "it is being ordered"
    reason = _REASONS.get(error.partition(":")[0], error if len(error) <= REASON_MAX else f"{error[:REASON_MAX]}...")
    return f"{what}: {reason}. See {output.program} http"


def _ports(view: ServiceView) -> Iterator[tuple[str, str]]:
    """From the service's endpoint, which has the numbers that the swarm has chosen."""
    addresses = publishing.wanted(view.spec.get("Labels") or {})
    by_place: dict[str, list[str]] = {}
    for port in view.endpoint.ports or ():
        number = port.get("PublishedPort", 0)
        place = "its node" if port.get("PublishMode") == "host" else "every node"
        place = f"{addresses[number]} of {place}" if number in addresses else place
        by_place.setdefault(place, []).append(f"{number or 'any'}/{port.get('Protocol', 'tcp')}")
    for place, ports in by_place.items():
        more = f" and {len(ports) - PORTS_MAX} more" if len(ports) > PORTS_MAX else ""
        yield view.spec["Name"], f"port {', '.join(ports[:PORTS_MAX])}{more} on {place}"
