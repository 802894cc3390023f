"""Info, version, ping, events and auth (v1.24 section 3.3)."""

import contextlib
from collections.abc import AsyncIterator
from typing import Protocol

from aiohttp import web

from api.errors import InvalidArgument, ShoalError
from api.server.http import (
    Route,
    is_admin,
    query_filters,
    query_text,
    raw_stream,
    read_json,
    reply,
    to_json,
    version_of,
)
from api.server.requestkeys import IDENTITY, VERSION
from api.types.access import ROLE_LABEL
from api.types.auth import AuthConfig
from api.types.event import EventMessage
from api.types.system import SEVERAL_PLATFORMS, AuthResponse, RegistryConfig, SystemInfo, VersionInfo
from api.wire.accept import json_stream_type, record_separator
from base.clock import parse_time

EVENT_FILTERS = ("container", "event", "image", "label", "type", "volume", "network", "daemon", "plugin",
                 "service", "node", "secret", "config", "scope")  # fmt: skip
BUILDER = "1"
"""`Builder-Version`, a recommendation to clients: the classic builder (2 is BuildKit)."""


class EventStream(Protocol):
    """Events in their order; `close` ends the stream."""

    def __aiter__(self) -> AsyncIterator[EventMessage]: ...

    def close(self) -> None: ...


class SystemBackend(Protocol):
    """The daemon's responses for this area."""

    async def info(self) -> SystemInfo: ...

    def swarm_state(self) -> str:
        """`inactive`, `pending`, `error`, `locked`, `active/worker` or `active/manager`."""
        ...

    def version(self) -> VersionInfo: ...

    def replaces_docker(self) -> bool: ...

    def events(
        self, since_ns: int | None, until_ns: int | None, wanted: dict[str, list[str]], *, whole_names: bool = False
    ) -> EventStream:
        """Past events from `since_ns`, then live events until `until_ns` (forever for None); registered from this call
        on. `whole_names`: a prefix does not stand for a name."""
        ...

    async def check_auth(self, auth: AuthConfig) -> str:
        """Log in to the registry; the identity token, or "". Raises Unauthorized for wrong credentials."""
        ...


def routes(backend: SystemBackend) -> list[Route]:
    """The routes of this area."""

    def reads_own_version(request: web.Request) -> bool:
        """Programs written for earlier releases use API 1.24 or name no version, and expect Shoal's number."""
        return version_of(request) < (1, 25) or (request[VERSION] is None and not backend.replaces_docker())

    async def ping(request: web.Request) -> web.Response:
        headers = {
            "Cache-Control": "no-cache, no-store, must-revalidate",
            "Pragma": "no-cache",
            "Builder-Version": BUILDER,
        }
        with contextlib.suppress(ShoalError):  # whatever is broken: the daemon answers
            headers["Swarm"] = backend.swarm_state()
        if request.method == "HEAD":
            headers["Content-Length"] = "0"
        return web.Response(text="" if request.method == "HEAD" else "OK", content_type="text/plain", headers=headers)

    async def info(request: web.Request) -> web.Response:
        system_info = await backend.info()
        who = request.get(IDENTITY)
        if who is not None and (who.via == "tls" or not is_admin(request)):
            system_info.labels = [*(system_info.labels or ()), f"{ROLE_LABEL}={who.role}"]
        if reads_own_version(request):
            system_info.server_version = system_info.shoal_version
        if version_of(request) >= (1, 48) and request[VERSION] is not None:
            _normalize_registries(system_info.registry_config)
        if version_of(request) < (1, 25):
            names = [option.partition(",")[0].removeprefix("name=") for option in system_info.security_options]
            system_info.security_options = names
            system_info.driver_status = [entry for entry in system_info.driver_status if entry != SEVERAL_PLATFORMS]
        return reply(request, system_info)

    async def version(request: web.Request) -> web.Response:
        version_info = backend.version()
        named = {component.name: component for component in version_info.components}
        if reads_own_version(request) and "Shoal" in named:
            version_info.version = named["Engine"].version = named["Shoal"].version
        return reply(request, version_info)

    async def events(request: web.Request) -> web.StreamResponse:
        since, until = _query_time(request, "since"), _query_time(request, "until")
        if since is not None and until is not None and since > until:
            raise InvalidArgument(f"`since` time ({query_text(request, 'since')}) cannot be after `until` time "
                                  f"({query_text(request, 'until')})")  # fmt: skip
        # As with dockerd, unknown filters have no effect: scripts ask for `status=start`.
        wanted = {name: values for name, values in query_filters(request).items() if name in EVENT_FILTERS}
        if version_of(request) < (1, 30):
            wanted["scope"] = ["local"]  # older clients know no other scope
        stream = backend.events(since, until, wanted, whole_names=version_of(request) < (1, 25))
        try:
            kind = json_stream_type(request.headers.get("Accept", "")) or "application/json"
            response, separator = await raw_stream(request, kind), record_separator(kind)
            async for event in stream:
                if event.is_known_to(version_of(request)):
                    await response.write(
                        separator + to_json(request, event.adapt_to_version(version_of(request))) + b"\n"
                    )
        finally:
            stream.close()
        return response

    async def auth(request: web.Request) -> web.Response:
        config = await read_json(request, AuthConfig)
        token = await backend.check_auth(config)
        # The document also allows an empty 204, which no docker CLI can read.
        return reply(request, AuthResponse(status="Login Succeeded", identity_token=token))

    return [
        Route("GET", "/_ping", ping),
        Route("GET", "/info", info),
        Route("GET", "/version", version),
        Route("GET", "/events", events),
        Route("POST", "/auth", auth),
    ]


def _normalize_registries(registries: RegistryConfig) -> None:
    """As Docker 28 reports them."""
    registries.insecure_registry_cidrs = list(dict.fromkeys(["::1/128", *registries.insecure_registry_cidrs]))
    registries.mirrors = [mirror.rstrip("/") + "/" for mirror in registries.mirrors]
    registries.index_configs["docker.io"].mirrors = registries.mirrors


def _query_time(request: web.Request, name: str) -> int | None:
    value = query_text(request, name)
    if value in ("", "0"):
        return None
    try:
        return parse_time(value)
    except ValueError as error:
        raise InvalidArgument(f"invalid value for {name}: {error}") from None
