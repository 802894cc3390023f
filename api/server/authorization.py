"""Authorization of requests and of their responses, by plugins.

The questions are those of Docker's authorization plugins. They contain JSON bodies, but no streams.
"""

import base64
from collections.abc import Mapping
from typing import Protocol

from aiohttp import web

from api.server.http import Route, read_body
from api.server.requestkeys import BODY
from api.types.base import Api

JSON = "application/json"
HIDDEN = frozenset({"x-registry-auth", "x-registry-config"})
"""Headers with passwords."""
STREAMED = frozenset(
    {
        ("POST", "/build"),
        ("POST", "/grpc"),
        ("POST", "/images/create"),
        ("POST", "/images/load"),
        ("POST", "/plugins/create"),
        ("POST", "/session"),
        ("PUT", "/containers/{name}/archive"),
    }
)
"""Requests with a body other than JSON, also without a header saying so."""
LOGIN = "/auth"
"""The path whose bodies nobody is shown: a password, and the token that a registry gives for it."""


class AuthzRequest(Api):
    """Names are the protocol's."""

    user: str = ""
    user_auth_n_method: str = ""
    request_method: str = ""
    request_uri: str = ""
    request_body: str = ""
    """In base64, as the response's."""
    request_headers: dict[str, str] = {}
    response_status_code: int = 0
    response_body: str = ""
    response_headers: dict[str, str] = {}


class AuthzMiddleware(Protocol):
    """Decides on requests."""

    async def ask(self, question: AuthzRequest) -> None:
        """Before and after a request is carried out (then with a status). Raises Forbidden with the reason."""
        ...


async def authorize_request(authz: AuthzMiddleware, route: Route, request: web.Request) -> AuthzRequest:
    """Ask before; the question serves for `authorize_response`."""
    kind = content_type_of(request.headers)
    if kind == JSON or (not kind and (route.method, route.path) not in STREAMED):
        request[BODY] = await read_body(request)
    user = user_of(request)
    question = AuthzRequest(
        user=user,
        user_auth_n_method="TLS" if user else "",
        request_method=request.method,
        request_uri=request.raw_path,
        request_body=_encode_body(request.get(BODY, b"")) if route.path != LOGIN else "",
        request_headers=_filter_headers(request.headers),
    )
    await authz.ask(question)
    return question


async def authorize_response(
    authz: AuthzMiddleware, question: AuthzRequest, route: Route, response: web.StreamResponse
) -> None:
    """Ask afterwards, unless the response is on its way already: a stream can't be called back."""
    if response.prepared or not isinstance(response, web.Response):
        return
    shown = response.content_type == JSON and route.path != LOGIN
    body = response.body if isinstance(response.body, bytes) and shown else b""
    question.response_status_code = response.status
    question.response_body = _encode_body(body)
    question.response_headers = _filter_headers(response.headers)
    await authz.ask(question)


def content_type_of(headers: Mapping[str, str]) -> str:
    return headers.get("Content-Type", "").partition(";")[0].strip().lower()


def _encode_body(body: bytes) -> str:
    return base64.b64encode(body).decode()


def _filter_headers(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name.lower() not in HIDDEN}


def user_of(request: web.Request) -> str:
    """The common name of a client's certificate; "" without one."""
    certificate = request.transport.get_extra_info("peercert") if request.transport is not None else None
    for entry in (certificate or {}).get("subject", ()):
        for name, value in entry:
            if name == "commonName":
                return str(value)
    return ""
