"""Whether a deployment has broken an address that worked before it, and which services then return. Pure.

Healthy tasks do not show that a site works: a health check can pass while every page gives an error. So a deployment
tries the stack's addresses before and after its rollout (`sitecheck.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from http import HTTPStatus
from typing import Final

import msgspec

from api.rules import httplabels
from api.types.mountsharing import has_writable_data
from api.types.readiness import PortResponse, UrlResponse
from api.types.stacks import StackHistory
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from cli.swarm.deploy.model import Stack, mounts_of
from cli.swarm.deploy.plan.replacement import is_periodic_or_job
from cli.swarm.deploy.selection import with_dependencies
from cli.swarm.deploy.swarm import Deployed, replicas_of

ALLOW_BROKEN: Final = "--allow-broken-addresses"
ERROR_S: Final = 20.0
"""How long a program may respond with an error of its own, as it may until it has reconnected to its database."""
NO_CONNECTION_S: Final = 60.0
"""How long an address may give no connection. A program may open its ports one after another."""
HTTP_PORT: Final = 80
_TURNED_AWAY: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.TOO_MANY_REQUESTS)
"""A new login or rate limit turns the check away, but not the site's users."""
_FROM_A_PROXY: Final = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)


class Address(msgspec.Struct, frozen=True, kw_only=True):
    """A URL or a published port, as it was when it was tried."""

    name: str
    """Such as `https://shop.test/api` or `port 8080/tcp`."""
    service: str
    """The one that gets its requests."""
    redirected_by: str = ""
    """If it is broken only after a redirect to `service`: the one that has the URL's route."""
    works: bool
    """As `judge_url` and `judge_port`."""
    state: str = ""
    host: str = ""
    """Empty for a port."""
    status: int = 0
    """The one that has decided."""
    good_status: int = 0
    """For `StackRevision.statuses`. 0 unless it is a working page or HTTP port."""
    is_off_on_purpose: bool = False
    """The maintenance page is on, the service has no replicas, or only a canary has the new version."""

    @property
    def is_program_error(self) -> bool:
        return not self.works and bool(self.status) and self.status not in _FROM_A_PROXY


def judge_url(response: UrlResponse, service: str, *, was_page: bool) -> Address:
    """Any URL must respond without a 5xx. One that led to a page before the deployment must still lead to one. An API
    whose first path has always given a 404 need not."""
    works, status = 0 < response.status < HTTPStatus.INTERNAL_SERVER_ERROR, response.status
    service, redirected_by = response.served_by or service, ""
    is_error = response.final_status >= HTTPStatus.BAD_REQUEST
    if works and was_page and (response.redirect_error or (is_error and response.final_status not in _TURNED_AWAY)):
        works, status = False, response.status if response.is_loop else response.final_status
        if response.final_service:
            service, redirected_by = response.final_service, service
    return Address(
        name=response.url,
        service=service,
        redirected_by=redirected_by,
        works=works,
        state=describe_result(response),
        host=response.host,
        status=status,
        good_status=0 if is_error else response.final_status,
    )


def judge_port(response: PortResponse, service: str, *, was_http: bool) -> Address:
    """For a port that accepts connections. A 4xx says nothing, because the request lacks the site's host name."""
    is_error = response.is_timeout or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    state = "gives no response" if response.is_timeout else "accepts connections"
    return Address(
        name=name_port(response.port),
        service=service,
        works=not (was_http and is_error),
        state=describe_status(response.status) if response.status else state,
        status=response.status,
        good_status=0 if is_error else response.status,
    )


def describe_result(response: UrlResponse) -> str:
    """Names the end of the redirects only if that is an error."""
    text = response.error or describe_status(response.status)
    if response.redirect_error:
        return f"{text}, and then {response.redirect_error}"
    if response.status < HTTPStatus.BAD_REQUEST <= response.final_status:
        return f"{text}, and then {describe_status(response.final_status)}"
    return text


def describe_status(code: int) -> str:
    try:
        return f"{code} {HTTPStatus(code).phrase}"
    except ValueError:
        return str(code)


def list_http_ports(history: StackHistory, stack: Stack) -> dict[str, list[int]]:
    """Returns `StackRevision.http_ports`. A service keeps those of the last file that had it."""
    present = {spec.name for spec in history.present}
    declared = {}
    for revision in history.revisions:
        declared.update({name: ports for name, ports in revision.http_ports.items() if name in present})
    if stack.is_from_file:
        for service in stack.services:
            if service.http_ports or service.spec.name in declared:
                declared[service.spec.name] = service.http_ports
    return declared


def name_port(number: int, protocol: str = "tcp") -> str:
    return f"port {number}/{protocol}"


def find_suspects(
    specs: Iterable[ServiceSpec], current: Mapping[str, Deployed], replaced: Collection[str]
) -> dict[str, ServiceSpec]:
    """Returns the changed services whose change can break an address: they get other tasks or other routes.

    A deployment that stops a service has none, because the user expects whatever needs that service to fail.
    """
    suspects = {}
    for spec in specs:
        if is_periodic_or_job(spec):
            continue
        before = current.get(spec.name)
        if not replicas_of(spec, before):
            if before is not None and replicas_of(before.spec, None):
                return {}
            continue
        routes_before = httplabels.routes(before.spec.labels) if before is not None else ()
        has_other_routes = routes_before != httplabels.routes(spec.labels)
        if spec.name in replaced or has_other_routes:
            suspects[spec.name] = spec
    return suspects


def patience_s(address: Address) -> float:
    """Returns for how long after the rollout the address may be broken. By then every changed task has passed its
    health check, so no `start_period` applies."""
    return ERROR_S if address.is_program_error else NO_CONNECTION_S


def may_explain(address: Address, name: str, *, is_new: bool, has_listened: bool) -> bool:
    """Whether a changed service that has opened no port yet may still be starting, and so explain the broken address.
    Otherwise it is a worker, which never opens one."""
    if has_listened or name == address.service:
        return True
    return is_new and not address.is_program_error


def choose_returning(
    owners: Collection[str],
    suspects: Mapping[str, ServiceSpec],
    stack: Stack,
    current: Collection[str],
    removed: Collection[str],
    redirecting: Collection[str] = (),
) -> set[str]:
    """Returns the services that go back to their earlier state without `--atomic`.

    Args:
        owners: the services that had or have the broken addresses.
        current: the services from before the deployment.
        redirecting: those that only redirect to an owner. They may be the cause, as a dependency may.
    """
    # The old versions may call a service that has been removed or renamed, so they cannot return without it.
    if removed:
        returning = {
            name
            for name, spec in suspects.items()
            if name not in current or (_rolls_back(spec) and (name in owners or not _may_have_upgraded_data(spec)))
        }
        return returning | set(removed) if any(_rolls_back(suspects[name]) for name in returning) else set()
    in_file = {service.spec.name for service in stack.services}
    related = {*owners, *redirecting, *with_dependencies(stack, in_file & set(owners))} & suspects.keys()
    returning = set()
    for name in related or suspects:
        spec = suspects[name]
        is_spared = name not in current or _may_have_upgraded_data(spec)
        if _rolls_back(spec) and (name in owners or not is_spared):
            returning.add(name)
    return returning


def _may_have_upgraded_data(spec: ServiceSpec) -> bool:
    """The old version of a database may damage such files, and nothing shows that the new one is the cause. Only
    `start-first` together with the label states that both versions can use them: the order alone may be a mistake."""
    starts_first = spec.update_config is not None and spec.update_config.order == "start-first"
    return has_writable_data(mounts_of(spec)) and not (starts_first and spec.labels.get(SHARE_LABEL) == "true")


def _rolls_back(spec: ServiceSpec) -> bool:
    return spec.update_config is not None and spec.update_config.failure_action == "rollback"
