"""Whether one response of a URL or a published port counts as working. Pure.

Healthy tasks do not show that a site works: a health check can pass while every page gives an error.
"""

import enum
from collections.abc import Iterator
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

import msgspec

from api.rules.labels import httplabels
from api.rules.rollout import pagestatus
from api.rules.rollout.pagestatus import describe_status
from api.types.readiness import PortResponse, UrlResponse
from api.types.swarm import ServiceSpec

BEHIND_ACCESS_RULE: Final = " (behind its access rule)"
"""Ends the name of an address that is tried straight at a task."""


class Certificate(enum.Enum):
    PRESENT = enum.auto()
    """Or not needed."""
    ORDERED = enum.auto()
    REFUSED = enum.auto()
    """As for a name that does not resolve yet."""


class Address(msgspec.Struct, frozen=True, kw_only=True):
    """A URL or a published port, as it was when it was tried."""

    name: str
    """Such as `https://shop.test/api` or `port 8080/tcp`."""
    service: str
    """The one that gets its requests."""
    redirected_by: str = ""
    """If it is broken only after a redirect to `service`: the one that has the URL's route."""
    works: bool
    """Compared with its earlier response."""
    has_server_error: bool = False
    """It is broken whatever it gave before."""
    is_requested: bool = True
    """False for a wildcard, and for a route whose port is known to be closed."""
    state: str = ""
    host: str = ""
    """Empty for a port."""
    status: int = 0
    """The one that has decided."""
    good_status: int = 0
    """For `StackRevision.statuses`. 0 unless it is a working page or HTTP port."""
    is_off_on_purpose: bool = False
    """The maintenance page is on, the service has no replicas, or only a canary has the new version."""
    certificate: Certificate = Certificate.PRESENT

    @property
    def is_program_error(self) -> bool:
        return not self.works and pagestatus.is_from_program(self.status)


def judge_url(response: UrlResponse, service: str, *, was_page: bool) -> Address:
    """Any URL must respond without a 5xx. One that led to a page before the deployment must still lead to one. An API
    whose first path has always given a 404 need not."""
    status, service, redirected_by = response.status, response.served_by or service, ""
    worst = max(response.status, response.final_status)
    has_server_error = worst >= HTTPStatus.INTERNAL_SERVER_ERROR or response.has_failed or response.is_loop
    has_lost_page = was_page and (bool(response.redirect_error) or pagestatus.is_broken_page(response.final_status))
    responds = not pagestatus.is_server_error(status)
    if responds and (has_lost_page or has_server_error):
        status = response.status if response.is_loop else response.final_status
        if response.final_service:
            service, redirected_by = response.final_service, service
    return Address(
        name=response.url,
        service=service,
        redirected_by=redirected_by,
        works=responds and not has_lost_page and not has_server_error,
        is_requested=bool(response.status) or response.has_failed,
        has_server_error=has_server_error,
        state=describe_result(response),
        host=response.host,
        status=status,
        good_status=response.final_status if response.final_status < HTTPStatus.BAD_REQUEST else 0,
    )


def judge_task(response: UrlResponse, service: str, status: int) -> Address:
    """For the direct request behind an access rule. Without the proxy's login a program may turn it away with any 4xx,
    or redirect it for ever."""
    return Address(
        name=response.url + BEHIND_ACCESS_RULE,
        service=service,
        works=not pagestatus.is_server_error(status),
        has_server_error=pagestatus.is_server_error(status) and status != pagestatus.LOOP,
        state=pagestatus.describe_page(status),
        host=response.host,
        status=status,
    )


def judge_port(response: PortResponse, service: str, *, was_http: bool) -> Address:
    """For a port that accepts connections. A 4xx says nothing, because the request lacks the site's host name."""
    has_server_error = response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    is_error = response.is_timeout or has_server_error
    state = "gives no response" if response.is_timeout else "accepts connections"
    return Address(
        name=name_port(response.port),
        service=service,
        works=not has_server_error and not (was_http and response.is_timeout),
        has_server_error=has_server_error,
        state=describe_status(response.status) if response.status else state,
        status=response.status,
        good_status=0 if is_error else response.status,
    )


def name_port(number: int, protocol: str = "tcp") -> str:
    return f"port {number}/{protocol}"


def describe_result(response: UrlResponse, redirect_target: str = "") -> str:
    """Names the end of the redirects only if that is an error."""
    text = response.error or describe_status(response.status)
    if redirect_target:
        text += f" to {redirect_target}"
    if response.redirect_error:
        return f"{text}, and then {response.redirect_error}"
    if response.status < HTTPStatus.BAD_REQUEST <= response.final_status:
        return f"{text}, and then {describe_status(response.final_status)}"
    return text


def list_renamed(name: str, before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    """Yields the names that this address has after a change of its route's host name."""
    url, _, suffix = name.partition(" ")
    try:
        parts = urlsplit(url)
    except ValueError:  # a stack's certificate may have recorded any name
        return
    host = parts.hostname or ""
    old = httplabels.match(httplabels.routes(before.labels), host, f"{parts.path}/")
    for new in httplabels.routes(after.labels):
        if old is None or new.name != old.name:
            continue
        for successor in new.hosts:
            if httplabels.find_replaced_host(old, new, successor) == host:
                renamed = parts._replace(netloc=parts.netloc.replace(host, successor)).geturl()
                yield f"{renamed} {suffix}".rstrip()
