"""Endpoints of secrets (API 1.25) and configs (1.30). The only difference: no answer has a secret's data."""

from __future__ import annotations

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.server.backends import ClusterBackend
from api.server.http import Route, empty, filters, integer, read_json, reply, version_of
from api.types.secret import Config, Kind, PayloadSpec, Secret, SecretBody
from api.types.swarm_views import ObjectView, SpecBody, Version
from api.wire import versions
from base.clock import rfc3339nano

FILTERS: dict[Kind, tuple[str, ...]] = {"secret": ("id", "label", "name", "names"), "config": ("id", "label", "name")}
TEMPLATES_SINCE = (1, 37)


class PayloadView(ObjectView, kw_only=True):
    spec: SpecBody


class PayloadCreated(msgspec.Struct):
    id: str = msgspec.field(name="ID")


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""
    return [*_routes("secret", backend), *_routes("config", backend)]


def _routes(kind: Kind, backend: ClusterBackend) -> list[Route]:
    async def read_spec(request: web.Request) -> PayloadSpec:
        spec = await read_json(request, SecretBody if kind == "secret" else PayloadSpec)
        if spec.templating is not None and version_of(request) < TEMPLATES_SINCE:
            version = versions.text(version_of(request))
            raise InvalidArgument(f"{kind} templating is not supported on the specified API version: {version}")
        return spec

    async def list_all(request: web.Request) -> web.StreamResponse:
        found = await backend.control().list_payloads(kind, filters(request, FILTERS[kind]))
        return reply(request, [view(payload) for payload in found])

    async def create(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        return reply(request, PayloadCreated(await control.create_payload(kind, await read_spec(request))), status=201)

    async def inspect(request: web.Request) -> web.StreamResponse:
        return reply(request, view(await backend.control().get_payload(kind, request.match_info["id"])))

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.control().remove_payload(kind, request.match_info["id"])
        return empty()

    async def update(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        version = integer(request, "version")
        if version is None or version < 0:
            raise InvalidArgument(f"invalid {kind} version")
        await control.update_payload(kind, request.match_info["id"], await read_spec(request), version)
        return empty(200)

    return [
        Route("GET", f"/{kind}s", list_all),
        Route("POST", f"/{kind}s/create", create),
        Route("GET", f"/{kind}s/{{id}}", inspect),
        Route("DELETE", f"/{kind}s/{{id}}", remove),
        Route("POST", f"/{kind}s/{{id}}/update", update),
    ]


def view(payload: Secret | Config) -> PayloadView:
    """A config whole, a secret without its data. Pure."""
    shown = payload.spec if isinstance(payload, Config) else msgspec.structs.replace(payload.spec, data=b"")
    spec: SpecBody = msgspec.to_builtins(shown)
    spec.setdefault("Labels", {})
    return PayloadView(
        id=payload.id,
        version=Version(index=payload.meta.version),
        created_at=rfc3339nano(payload.meta.created_at),
        updated_at=rfc3339nano(payload.meta.updated_at),
        spec=spec,
    )
