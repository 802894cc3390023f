"""Endpoints of secrets (API 1.25) and configs (1.30). The only difference: no response has a secret's data."""

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.server.backends import ClusterBackend
from api.server.convert.meta import common_fields, to_stored_form
from api.server.http import Route, empty_response, query_filters, query_integer, read_json, reply, version_of
from api.types.secret import Config, DependencySpec, Kind, Secret, SecretBody
from api.types.swarm_views import SpecView
from api.wire import versions

FILTERS: dict[Kind, tuple[str, ...]] = {"secret": ("id", "label", "name", "names"), "config": ("id", "label", "name")}
TEMPLATES_SINCE = (1, 37)


class DependencyCreated(msgspec.Struct):
    id: str = msgspec.field(name="ID")


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""
    return [*_routes("secret", backend), *_routes("config", backend)]


def _routes(kind: Kind, backend: ClusterBackend) -> list[Route]:
    async def read_spec(request: web.Request) -> DependencySpec:
        spec = await read_json(request, SecretBody if kind == "secret" else DependencySpec)
        if spec.templating is not None and version_of(request) < TEMPLATES_SINCE:
            version = versions.format_version(version_of(request))
            raise InvalidArgument(f"{kind} templating is not supported on the specified API version: {version}")
        return spec

    async def list_all(request: web.Request) -> web.StreamResponse:
        dependencies = await backend.control().list_dependencies(kind, query_filters(request, FILTERS[kind]))
        return reply(request, [to_view(dependency) for dependency in dependencies])

    async def create(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        return reply(
            request, DependencyCreated(await control.create_dependency(kind, await read_spec(request))), status=201
        )

    async def inspect(request: web.Request) -> web.StreamResponse:
        return reply(request, to_view(await backend.control().get_dependency(kind, request.match_info["id"])))

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.control().remove_dependency(kind, request.match_info["id"])
        return empty_response()

    async def update(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        version = query_integer(request, "version")
        if version is None or version < 0:
            raise InvalidArgument(f"invalid {kind} version")
        await control.update_dependency(kind, request.match_info["id"], await read_spec(request), version)
        return empty_response(200)

    return [
        Route("GET", f"/{kind}s", list_all),
        Route("POST", f"/{kind}s/create", create),
        Route("GET", f"/{kind}s/{{id}}", inspect),
        Route("DELETE", f"/{kind}s/{{id}}", remove),
        Route("POST", f"/{kind}s/{{id}}/update", update),
    ]


def to_view(dependency: Secret | Config) -> SpecView:
    """A config whole, a secret without its data. Pure."""
    shown = dependency.spec if isinstance(dependency, Config) else msgspec.structs.replace(dependency.spec, data=b"")
    spec = to_stored_form(shown)
    spec.setdefault("Labels", {})
    return SpecView(**common_fields(dependency.id, dependency.meta), spec=spec)
