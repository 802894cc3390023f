"""Requests a URL at one of the HTTP proxies, and follows its redirects as a browser would.

A stack's certificate can deploy a program that redirects anywhere. So every request goes to the same proxy with the
same host name, and only to routes of the same stack.
"""

from functools import partial
from http import HTTPStatus
from urllib.parse import urlsplit

from api.rules.labels import httplabels
from api.types.httpproxy import HttpPolicy
from api.types.labels import STACK_LABEL
from api.types.objects import Service
from api.types.readiness import RESPONSE_S, UrlResponse
from base.http.pages import REDIRECTS_MAX, request_page
from daemon.features.deploychecks import connections
from manager.httpproxy.routes import config_of
from manager.overview.destinations import find_receiver_of_path
from manager.store.view import View


class PageCheck:
    def __init__(self, view: View, service: Service, address: str, response: UrlResponse) -> None:
        """`address`: of the proxy; empty if there is none. `response` gets the result."""
        self._view = view
        self._service = service
        self._address = address
        self._response = response

    async def run(self) -> None:
        response, listeners = self._response, config_of(self._view).listeners
        if response.host.startswith("*"):
            response.error = "a wildcard is not requested"
            return
        if not self._address:
            response.error, response.has_failed = "no node that is up runs the HTTP proxy", True
            return
        origins = [listeners.origin(response.host, tls=tls) for tls in (False, True)]
        fetch = partial(connections.fetch_head, self._address)
        page = await request_page(f"{response.url}/", origins, fetch, self._may_follow, RESPONSE_S)
        response.status, response.is_loop = page.status, page.is_loop
        if self._is_from_program(page.final_url, page.final_status):
            response.final_status = page.final_status
        found = find_receiver_of_path(self._view, response.host, urlsplit(page.final_url).path)
        if found is not None and found[0].id != self._service.id and page.final_url.rstrip("/") != response.url:
            response.final_service = found[0].spec.name
        if page.is_loop:
            response.redirect_error = f"more than {REDIRECTS_MAX} redirects"
        elif isinstance(page.error, TimeoutError):
            self._record_error(f"no response within {RESPONSE_S:g} s")
        elif page.error is not None:
            self._record_error(f"no response from the proxy at {self._address}: {page.error}")

    def _record_error(self, text: str) -> None:
        self._response.has_failed = True
        if self._response.status:
            self._response.redirect_error = text
        else:
            self._response.error = text

    def _may_follow(self, url: str, status: int, next_url: str) -> bool:
        return self._is_from_program(url, status) and self._find_own_policy(next_url) is not None

    def _is_from_program(self, url: str, status: int) -> bool:
        policy = self._find_own_policy(url)
        return policy is not None and not _may_be_from_proxy(policy, status)

    def _find_own_policy(self, url: str) -> HttpPolicy | None:
        """Returns the options of the URL's route, or None if something other than this stack serves it."""
        parts = urlsplit(url)
        found = find_receiver_of_path(self._view, self._response.host, parts.path)
        if found is None:  # the proxy responds with 404
            return HttpPolicy() if parts.scheme == urlsplit(self._response.url).scheme else None
        receiver, route = found
        # A CDN or a load balancer in front of the swarm has that certificate.
        if parts.scheme == "https" and route.tls == httplabels.OFF:
            return None
        return route.policy if _owner_of(receiver) == _owner_of(self._service) else None


def _owner_of(service: Service) -> str:
    return service.spec.labels.get(STACK_LABEL) or service.id


def _may_be_from_proxy(policy: HttpPolicy, status: int) -> bool:
    """Such a response says nothing about the program, because the check is an anonymous visitor."""
    if policy.maintenance or (policy.allow and status == HTTPStatus.FORBIDDEN):
        return True
    return policy.forward_auth is not None and HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.INTERNAL_SERVER_ERROR
