"""Tries a stack's addresses before and after a rollout. `verdict.py` has the rules."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final

import msgspec

from api.client.client import Client
from api.errors import Forbidden, InvalidArgument, NotFound, NotSupported, ShoalError
from api.rules import httplabels, publishing
from api.types.mountsharing import has_writable_data
from api.types.readiness import DATA_QUIET_S, PortRequest, PortResponse, UrlResponse
from api.types.servicestatus import ServiceReport
from api.types.stacks import Result, RevisionView
from api.types.swarm import PortConfig
from api.types.swarm_views import ServiceView
from base import decoding
from cli import output
from cli.swarm.common.connection import service_path
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply import verdict
from cli.swarm.deploy.apply.explain import read_log
from cli.swarm.deploy.apply.progress import is_changing_data
from cli.swarm.deploy.apply.verdict import ALLOW_BROKEN, Address
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.swarm import Deployed, replicas_of, services_of

PASSES: Final = 3
"""In a row. A single good response may come from an old task that is just leaving the proxies."""
PASS_PAUSE_S: Final = 0.15
RETRY_S: Final = 1.0
DATA_POLL_S: Final = 5.0


class SiteBroken(InvalidArgument):
    """An address that worked before the rollout does not work after it."""

    def __init__(self, message: str, returning: set[str], addresses: Mapping[str, str]) -> None:
        super().__init__(message)
        self.returning = returning
        """As `verdict.choose_returning`."""
        self.addresses = dict(addresses)
        """The states of the broken ones."""


class SiteCheck:
    def __init__(self, client: Client, changes: Changes, unsettled: Sequence[RevisionView]) -> None:
        """`unsettled`: as `interruptions.find_unsettled`. Their changes count as this deployment's own, and it compares
        with the addresses from before them."""
        self._client = client
        self._changes = changes
        selected = {service.spec.name for service in changes.stack.services}
        # Any new revision ends the leader's check of an interrupted one, also if it is about other services.
        interrupted = [revision for revision in unsettled if revision.worked and revision.result is Result.INTERRUPTED]
        self._interrupted = {name for revision in interrupted for name in revision.planned}
        self._unsettled = [
            revision
            for revision in unsettled
            if revision in interrupted or (revision.worked and selected & {*revision.planned})
        ]
        planned = {name for revision in self._unsettled for name in revision.planned}
        inherited = planned & (selected | self._interrupted) & changes.current.keys()
        specs = [*changes.changed_specs(), *(changes.current[name].spec for name in inherited - changes.changed)]
        self._suspects = verdict.find_suspects(specs, changes.current, changes.replaced | inherited)
        self._has_listened: set[str] = set()
        self._has_stopped_writing: set[str] = set()
        self.working: dict[str, Address] = {}
        """By name, the addresses that worked before the rollout."""
        self.statuses: dict[str, int] = {}
        """As in `StackRevision`."""

    @property
    def has_verdict(self) -> bool:
        """Whether the deployment changes anything that can break an address."""
        return bool(self._suspects and self._changes.current)

    def try_before(self, http_ports: Mapping[str, Sequence[int]]) -> None:
        """`http_ports`: as in `StackRevision`."""
        # A rollback must be able to return to a version that lacks a page.
        compares_statuses = not self._changes.stack.is_rollback
        current = self._changes.current
        targets = {name: [verdict.HTTP_PORT, *http_ports.get(name, ())] for name in current}
        addresses = self._try_services(current.values(), targets if compares_statuses else None)
        self.working = {name: address for name, address in addresses.items() if address.works}
        if compares_statuses:
            self.statuses = {name: address.good_status for name, address in addresses.items() if address.good_status}
        for revision in self._unsettled:
            self.expect(revision, ())
        if self.working:
            existing = self._suspects.keys() & self._changes.current.keys()
            self._has_listened = {name for name in existing if is_listening(self._client, name)}

    def expect(self, revision: RevisionView, listened: Collection[str]) -> None:
        """Adds what a revision has recorded: addresses with their services, and the services that had opened a port."""
        for name, service in revision.worked.items():
            self.working.setdefault(name, Address(name=name, service=service, works=True))
        self.statuses |= revision.statuses
        self._has_listened.update(listened)

    def await_verdict(self, timeout_s: float) -> None:
        """Returns once each address that worked works again, or has left the stack. Raises SiteBroken."""
        if not self.has_verdict or not self.working:
            return
        poll = Poll(timeout_s)
        services = call_with_retries(partial(services_of, self._client, self._changes.stack.name))
        passes: Counter[str] = Counter()
        pending = self._find_pending(self._try_services(services.values()), self.working)
        while pending:
            broken = [address for address in pending if not address.works]
            for address in pending:
                passes[address.name] = passes[address.name] + 1 if address.works else 0
            for address in broken:
                self._judge_address(address, broken, poll)
            unsure = [address for address in pending if passes[address.name] < PASSES]
            if not unsure:
                return
            if broken:
                poll.note("waiting for " + ", ".join(f"{address.name} ({address.state})" for address in broken))
            poll.pause(RETRY_S if broken else PASS_PAUSE_S)
            owners = {address.redirected_by or address.service for address in unsure}
            # A service of another stack may have taken an address.
            tried = [services[name] for name in owners] if owners <= services.keys() else services.values()
            pending = self._find_pending(self._try_services(tried), {address.name for address in unsure})

    def describe_still_broken(self) -> list[str]:
        """After a restoration, which may have left the cause in place."""
        try:
            self.await_verdict(verdict.ERROR_S)
        except ShoalError:  # also because the restoration has removed a service that the verdict asks about
            broken = self.find_broken()
        else:
            return []
        lines = [f"{address.name} is still broken: {address.state}" for address in broken]
        # A service that was removed, or has left a network, returns with another virtual IP.
        for name in sorted({address.service for address in broken if not address.is_program_error}):
            lines.append(
                f"If {name} resolves names only at its start, as nginx does, run {output.program} restart {name}"
            )
        return lines

    def find_other_servers(self, returned: Collection[str]) -> set[str]:
        """Returns the services to roll back if these were not the cause. Many files lack `depends_on`, and any service
        that listens may be called."""
        changes = self._changes
        possible = verdict.choose_returning((), self._suspects, changes.stack, changes.current.keys(), ())
        return (possible & self._has_listened) - changes.left_starting - set(returned)

    def find_inherited_failure(self) -> SiteBroken | None:
        """After a failed rollout: the verdict on the interrupted deployments. Only their services return."""
        try:
            if self._interrupted:
                self.await_verdict(verdict.NO_CONNECTION_S)
        except SiteBroken as error:
            return SiteBroken(error.message, error.returning & self._interrupted, error.addresses)
        except ShoalError:
            pass  # the report of the failure matters more
        return None

    def find_broken(self) -> list[Address]:
        """Tries once. For a deployment without a verdict."""
        with contextlib.suppress(ShoalError):
            services = services_of(self._client, self._changes.stack.name) if self.working else {}
            pending = self._find_pending(self._try_services(services.values()), self.working)
            return [address for address in pending if not address.works]
        return []

    def _find_pending(self, addresses: Mapping[str, Address], names: Collection[str]) -> list[Address]:
        return [address for name, address in addresses.items() if name in names and not address.is_off_on_purpose]

    def _judge_address(self, address: Address, broken: list[Address], poll: Poll) -> None:
        """Raises SiteBroken if the address has had its time."""
        if not poll.expired and poll.elapsed_s < verdict.patience_s(address):
            return
        # Without a health check a task runs from its first moment, but its program may migrate for minutes.
        starting = [name for name in self._suspects if self._may_be_starting(name, address)]
        if not poll.expired and starting:
            return
        if not poll.expired and self._is_changing_data(address.service):
            if address.is_program_error:
                self._watch_data_without_requests(address.service, poll)
            return
        # Another service's writes do not explain the address, so they delay nothing. But that service is not stopped.
        starting += [name for name in self._suspects if name not in starting and self._is_changing_data(name)]
        raise self._describe_failure(broken, starting, poll.elapsed_s)

    def _is_changing_data(self, name: str) -> bool:
        has_data = name in self._suspects and has_writable_data(mounts_of(self._suspects[name]))
        return has_data and name not in self._has_stopped_writing and is_changing_data(self._client, name)

    def _watch_data_without_requests(self, name: str, poll: Poll) -> None:
        """A program that responds may write a session for each request, also for those of this check."""
        poll.note(f"waiting for {name}, which gives errors, but has no health check and is changing its data")
        pause = Poll(DATA_QUIET_S + DATA_POLL_S, DATA_POLL_S)
        while not pause.expired and not poll.expired:
            pause.pause()
            if not self._is_changing_data(name):
                self._has_stopped_writing.add(name)
                return

    def _may_be_starting(self, name: str, address: Address) -> bool:
        is_new = name not in self._changes.current
        is_server = verdict.may_explain(address, name, is_new=is_new, has_listened=name in self._has_listened)
        # A program that responds has opened its port, also if a node of release 0.5.0 does not say so.
        has_responded = name == address.service and address.is_program_error
        return is_server and not has_responded and not is_listening(self._client, name)

    def _describe_failure(self, broken: list[Address], starting: list[str], waited_s: float) -> SiteBroken:
        changes = self._changes
        lines = [f"the deployment of {changes.stack.name} failed"]
        for address in broken:
            lines.append(f"{address.name} worked before it, and {waited_s:.0f} s after it: {address.state}")
        owners = {address.service for address in broken}
        owners |= {self.working[address.name].service for address in broken if not address.redirected_by}
        redirecting = {address.redirected_by for address in broken if address.redirected_by}
        returning = verdict.choose_returning(
            owners, self._suspects, changes.stack, changes.current.keys(), changes.removed_names, redirecting
        )
        servers = self._has_listened & self._suspects.keys()
        # Behind nginx, the cause is in the log of the changed service, which has no address of its own.
        for name in sorted({address.service for address in broken} | returning | servers):
            if log := self._read_log(name):
                lines += [f"{name}: its last output", *(f"  {line}" for line in log)]
        lines.append(f"If that is intended, pass {ALLOW_BROKEN}")
        for name in starting:
            if has_writable_data(mounts_of(self._suspects[name])) and name in changes.current:
                changes.left_starting.add(name)
                lines.append(f"{name}: is left running, because it may be changing its data")
        states = {address.name: address.state for address in broken}
        return SiteBroken("\n".join(map(output.make_printable, lines)), returning - changes.left_starting, states)

    def _read_log(self, name: str) -> list[str]:
        service = call_with_retries(partial(services_of, self._client, self._changes.stack.name)).get(name)
        tasks = call_with_retries(partial(tasks_of, self._client, service.id)) if service is not None else []
        # An old task may still be stopping.
        running = [task for task in tasks if task.status.state == task.desired_state == "running"]
        shown = running or [task for task in tasks if task.status.state == "failed"]
        return read_log(self._client, shown[-1]) if shown else []

    def _try_services(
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
                with contextlib.suppress(NotFound, NotSupported):  # another command has removed it, or an old manager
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
        canary = _read_report(self._client, name).canary
        return canary is not None and canary.waiting

    def _try_urls(self, service: Deployed) -> Iterator[Address]:
        routes = httplabels.routes(service.spec.labels)
        if not routes:
            return
        responses = self._client.post(f"{service_path(service.id)}/responses", list[UrlResponse], None)
        # A manager of release 0.5.0 does not say which routes are in maintenance.
        in_maintenance = {host for route in routes if route.policy.maintenance for host in route.hosts}
        for response in responses:
            is_unavailable = response.status == HTTPStatus.SERVICE_UNAVAILABLE
            is_off = response.is_maintenance or (is_unavailable and response.host in in_maintenance)
            address = verdict.judge_url(response, service.spec.name, was_page=response.url in self.statuses)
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
        http_ports = [port for port in tried if port in declared or verdict.name_port(port) in self.statuses]
        responses = self._request_ports(service, [port for port in http_ports if port not in closed])
        for port in tried:
            name = verdict.name_port(port)
            if port in closed:
                yield Address(name=name, service=service.spec.name, works=False, state="refuses connections")
            else:
                response = responses.get(port, PortResponse(port=port))
                yield verdict.judge_port(response, service.spec.name, was_http=name in self.statuses)

    def _request_ports(self, service: Deployed, ports: list[int]) -> dict[int, PortResponse]:
        if not ports:
            return {}
        path = f"{service_path(service.id)}/port-responses"
        request = PortRequest(ports=ports, is_patient=all(verdict.name_port(port) in self.statuses for port in ports))
        try:
            responses = self._client.post(path, list[PortResponse], request)
        except (NotFound, NotSupported, Forbidden):  # a manager of release 0.7.0 lacks this endpoint
            return {}
        return {response.port: response for response in responses}


def is_listening(client: Client, name: str) -> bool:
    """Whether the service has tasks that serve, and each has opened a port."""
    return _read_report(client, name).listens


def _read_report(client: Client, name: str) -> ServiceReport:
    return call_with_retries(lambda: client.get("/swarm/status", list[ServiceReport], service=name))[0]
