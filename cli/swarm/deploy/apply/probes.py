"""Tries the URLs and the published ports of services."""

import contextlib
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.client.client import Client
from api.errors import NotFound
from api.rules.labels import httplabels, publishing
from api.rules.rollout import pagestatus
from api.rules.rollout.addresses import Address, Certificate, judge_port, judge_task, judge_url, name_port
from api.rules.rollout.state import Terms
from api.types.readiness import PortRequest, PortResponse, UrlResponse
from api.types.servicestatus import ServiceReport
from api.types.stacks import StackHistory
from api.types.swarm import PortConfig
from api.types.swarm_views import ServiceView
from base import decoding
from cli.swarm.common.connection import service_path
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.progress import read_report
from cli.swarm.deploy.swarm import Deployed, replicas_of, services_of

HTTP_PORT: Final = 80
RETRY_S: Final = 0.5


def list_http_ports(history: StackHistory, stack: Stack) -> dict[str, list[int]]:
    """Returns `StackRevision.http_ports`. A service keeps those of the last file that had it, because `shoal env set`
    reads no Compose file, and a label would change the service."""
    present = {spec.name for spec in history.present}
    declared = {}
    for revision in history.revisions:
        declared.update({name: ports for name, ports in revision.http_ports.items() if name in present})
    if stack.is_from_file:
        for service in stack.services:
            if service.http_ports or service.spec.name in declared:
                declared[service.spec.name] = service.http_ports
    return declared


class Prober:
    def __init__(self, client: Client, stack: str, http_ports: Mapping[str, Sequence[int]] | None) -> None:
        """`http_ports`: as in `StackRevision`. None for a rollback, which must be able to return to a version that
        lacks a page."""
        self._client, self._stack, self._http_ports = client, stack, http_ports
        self._pages: Collection[str] = ()
        self._services: Mapping[str, Deployed] = {}

    def try_before(self, services: Mapping[str, Deployed]) -> dict[str, Address]:
        """An address keeps its first good response. Only one without is tried again."""
        found = self._try_services(services.values(), services)
        for _ in range(pagestatus.TRIES - 1):
            failing = [address for address in found.values() if _may_pass_later(address)]
            if not failing:
                break
            time.sleep(RETRY_S)
            again = self._try_services(_select_owners(services, failing), services)
            found |= {address.name: again.get(address.name, address) for address in failing}
        return found

    def try_stack(self, terms: Terms, addresses: Collection[Address] | None) -> list[Address]:
        """Tries at least these addresses. None: all that the stack has now."""
        self._pages = terms.pages
        if addresses is None:
            self._services = call_with_retries(partial(services_of, self._client, self._stack))
        services = self._services.values() if addresses is None else _select_owners(self._services, addresses)
        return list(self._try_services(services, terms.checked).values())

    def _try_services(self, services: Collection[Deployed], requested: Collection[str]) -> dict[str, Address]:
        """An HTTP port gets a request if its service is among `requested`, or if it has responded to one before."""
        tries = {}
        for service in services:
            name, targets = service.spec.name, []
            if self._http_ports is not None and name in requested:
                targets = [HTTP_PORT, *self._http_ports.get(name, ())]
            tries[service.id] = partial(self._try_service, service, targets)
        # The requests for ports depend on each other, so only the services without ports share a round trip.
        together = [service.id for service in services if not service.spec.on_mesh]
        found: dict[str, list[Address]] = {}
        with self._client.read_ahead(tries[key] for key in together):
            for key in dict.fromkeys([*together, *tries]):
                with contextlib.suppress(NotFound):  # another command has removed it
                    found[key] = call_with_retries(tries[key])
        return {address.name: address for key in tries for address in found.get(key, ())}

    def _try_service(self, service: Deployed, http_targets: Sequence[int]) -> list[Address]:
        spec = service.spec
        if spec.mode.is_job:
            return []
        addresses = [*self._try_urls(service), *self._try_ports(service, http_targets)]
        if all(address.works for address in addresses):
            return addresses
        report = read_report(self._client, spec.name)
        if not replicas_of(spec, None) or report.stopped_at or _has_canary(report):
            return [replace(address, is_off_on_purpose=True) for address in addresses]
        return [replace(address, certificate=_find_certificate(address, report)) for address in addresses]

    def _try_urls(self, service: Deployed) -> Iterator[Address]:
        if not httplabels.routes(service.spec.labels):
            return
        for response in self._client.post(f"{service_path(service.id)}/responses", list[UrlResponse], None):
            address = judge_url(response, service.spec.name, was_page=response.url in self._pages)
            is_off = response.is_maintenance
            if address.redirected_by and _has_canary(read_report(self._client, address.service)):
                is_off = True
            yield replace(address, is_off_on_purpose=is_off)
            if response.task_status is not None:
                yield judge_task(response, address.service, response.task_status)

    def _try_ports(self, service: Deployed, http_targets: Sequence[int]) -> Iterator[Address]:
        if not service.spec.on_mesh:
            return
        # The endpoint has the numbers that the swarm has chosen.
        read_view = partial(self._client.get, service_path(service.id), ServiceView)
        read_closed = partial(self._client.post, f"{service_path(service.id)}/closed-ports", list[int], None)
        with self._client.read_ahead([read_view, read_closed]):
            view, closed = read_view(), read_closed()
        ports = decoding.convert(view.endpoint.ports or [], list[PortConfig])
        tried = publishing.choose_ports_to_try(service.spec.labels, ports)
        declared = {
            port.published_port for port in ports if port.protocol == "tcp" and port.target_port in http_targets
        }
        http_ports = [port for port in tried if port in declared or name_port(port) in self._pages]
        responses = self._request_ports(service, [port for port in http_ports if port not in closed])
        for port in tried:
            name = name_port(port)
            if port in closed:
                yield Address(name=name, service=service.spec.name, works=False, state="refuses connections")
            else:
                response = responses.get(port, PortResponse(port=port))
                yield judge_port(response, service.spec.name, was_http=name in self._pages)

    def _request_ports(self, service: Deployed, ports: list[int]) -> dict[int, PortResponse]:
        if not ports:
            return {}
        path = f"{service_path(service.id)}/port-responses"
        request = PortRequest(ports=ports, is_patient=all(name_port(port) in self._pages for port in ports))
        responses = self._client.post(path, list[PortResponse], request)
        return {response.port: response for response in responses}


def _may_pass_later(address: Address) -> bool:
    is_failing = not address.works and address.is_requested
    return is_failing and not address.is_off_on_purpose and address.certificate is Certificate.PRESENT


def _select_owners(services: Mapping[str, Deployed], addresses: Collection[Address]) -> Collection[Deployed]:
    owners = {address.redirected_by or address.service for address in addresses}
    # A service of another stack may have taken an address.
    return [services[name] for name in sorted(owners)] if owners <= services.keys() else services.values()


def _has_canary(report: ServiceReport) -> bool:
    return report.canary is not None and report.canary.waiting


def _find_certificate(address: Address, report: ServiceReport) -> Certificate:
    """Without one, the proxy refuses the handshake."""
    if report.http is not None and address.name.startswith("https:") and not address.status:
        for certificate in report.http.certificates:
            if certificate.host == address.host and certificate.state == "missing":
                return Certificate.REFUSED if certificate.error else Certificate.ORDERED
    return Certificate.PRESENT
