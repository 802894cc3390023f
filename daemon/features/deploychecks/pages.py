"""Requests a URL at one of the HTTP proxies, and follows its redirects as a browser would.

A stack's certificate can deploy a program that redirects anywhere. So every request goes to the same proxy with the
same host name, and only to routes of the same stack.
"""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from urllib.parse import urlsplit

from api.rules import httplabels
from api.types.httpproxy import HttpPolicy
from api.types.labels import STACK_LABEL
from api.types.objects import Service
from api.types.readiness import UrlResponse
from daemon.features.deploychecks import connections
from daemon.features.deploychecks.connections import RESPONSE_S, ResponseHead
from daemon.features.deploychecks.redirects import REDIRECTS_MAX, Cookies, find_next_url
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
        self._cookies = Cookies()

    async def run(self) -> None:
        response = self._response
        if not self._address:
            response.error = "no node that is up runs the HTTP proxy"
            return
        if response.host.startswith("*"):
            response.error = "a wildcard is not requested"
            return
        try:
            await self._follow(f"{response.url}/")
        except TimeoutError:
            self._record_error(f"no response within {RESPONSE_S:g} s")
        except (OSError, ValueError) as error:
            self._record_error(f"no response from the proxy at {self._address}: {error}")

    def _record_error(self, text: str) -> None:
        if self._response.status:
            self._response.redirect_error = text
        else:
            self._response.error = text

    async def _follow(self, url: str) -> None:
        response, listeners = self._response, config_of(self._view).listeners
        origins = [listeners.origin(response.host, tls=tls) for tls in (False, True)]
        for _ in range(1 + REDIRECTS_MAX):
            head = await self._fetch(url)
            response.status = response.status or head.status
            policy = self._find_own_policy(url)
            if policy is None or _may_be_from_proxy(policy, head.status):
                return
            url = find_next_url(url, head, origins)
            if not url or self._find_own_policy(url) is None:
                response.final_status = head.status
                return
            receiver, _ = find_receiver_of_path(self._view, response.host, urlsplit(url).path) or (self._service, None)
            response.final_service = "" if receiver.id == self._service.id else receiver.spec.name
        response.is_loop = True
        response.redirect_error = f"more than {REDIRECTS_MAX} redirects"

    async def _fetch(self, url: str) -> ResponseHead:
        async with asyncio.timeout(RESPONSE_S):
            head = await connections.fetch_head(self._address, url, self._cookies.format_header(url))
        self._cookies.store(url, head)
        return head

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
