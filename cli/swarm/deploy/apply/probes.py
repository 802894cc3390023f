"""Tries the URLs and the published ports of services once."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial

import msgspec

from api.client.client import Client
from api.errors import NotFound
from api.rules import httplabels, publishing
from api.types.readiness import PortRequest, PortResponse, UrlResponse
from api.types.swarm import PortConfig
from api.types.swarm_views import ServiceView
from base import decoding
from cli.swarm.common.connection import service_path
from cli.swarm.common.retry import call_with_retries
from cli.swarm.deploy.apply import verdict
from cli.swarm.deploy.apply.progress import read_report
from cli.swarm.deploy.apply.verdict import Address
from cli.swarm.deploy.swarm import Deployed, replicas_of


class Prober:
    def __init__(self, client: Client, statuses: Mapping[str, int]) -> None:
        """`statuses`: as in `StackRevision`."""
        self._client = client
        self._statuses = statuses

    def try_services(
        self, services: Collection[Deployed], http_targets: Mapping[str, Sequence[int]] | None = None
    ) -> dict[str, Address]:
        """A port gets a request if its target is in `http_targets`, or if it has responded to one before."""
        tries = {
            service.id: partial(self._try_service, service, http_targets[service.spec.name] if http_targets else ())
            for service in services
        }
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
        if replicas_of(spec, None) and not self._has_canary(spec.name):
            return addresses
        return [msgspec.structs.replace(address, is_off_on_purpose=True) for address in addresses]

    def _has_canary(self, name: str) -> bool:
        canary = read_report(self._client, name).canary
        return canary is not None and canary.waiting

    def _try_urls(self, service: Deployed) -> Iterator[Address]:
        routes = httplabels.routes(service.spec.labels)
        if not routes:
            return
        responses = self._client.post(f"{service_path(service.id)}/responses", list[UrlResponse], None)
        for response in responses:
            is_off = response.is_maintenance
            address = verdict.judge_url(response, service.spec.name, was_page=response.url in self._statuses)
            if address.redirected_by and self._has_canary(address.service):
                is_off = True
            yield msgspec.structs.replace(address, is_off_on_purpose=is_off)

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
        http_ports = [port for port in tried if port in declared or verdict.name_port(port) in self._statuses]
        responses = self._request_ports(service, [port for port in http_ports if port not in closed])
        for port in tried:
            name = verdict.name_port(port)
            if port in closed:
                yield Address(name=name, service=service.spec.name, works=False, state="refuses connections")
            else:
                response = responses.get(port, PortResponse(port=port))
                yield verdict.judge_port(response, service.spec.name, was_http=name in self._statuses)

    def _request_ports(self, service: Deployed, ports: list[int]) -> dict[int, PortResponse]:
        if not ports:
            return {}
        path = f"{service_path(service.id)}/port-responses"
        request = PortRequest(ports=ports, is_patient=all(verdict.name_port(port) in self._statuses for port in ports))
        responses = self._client.post(path, list[PortResponse], request)
        return {response.port: response for response in responses}
