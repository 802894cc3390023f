"""Building and committing (v1.24 "Build image from a Dockerfile", "Create a new image from a container's changes"),
with the parameters of API 1.25 to 1.44."""

import base64
import binascii
import logging
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, Any, Protocol

import msgspec
from aiohttp import web
from msgspec.structs import replace

from api.errors import InvalidArgument, NotSupported
from api.server.http import (
    Route,
    empty_response,
    query_filters,
    query_flag,
    query_integer,
    query_text,
    read_json,
    reply,
    version_of,
)
from api.server.streams import Drives, Report, stream_progress
from api.types import lenient
from api.types.auth import AuthConfig
from api.types.build import (
    CONTEXT,
    DOCKERFILE,
    SANDBOXES,
    BuildKey,
    BuildLimits,
    BuildOutput,
    BuildRequest,
    CacheLimits,
    CommitOptions,
    CommitResponse,
)
from api.types.container import ContainerConfig, Ulimit

if TYPE_CHECKING:
    from worker.engine.builder.builder import Builder

log = logging.getLogger(__name__)

PRUNE_FILTERS = (
    "until", "unused-for", "id", "parent", "type", "description", "inuse", "shared", "private", "label", "label!"
)  # fmt: skip
"""Caches have no labels. The two filters for them choose nothing here, and `docker system prune` sends them to all."""
_CHUNK = 1 << 20
_FROM_SESSION = "client-session"
"""As an address of the build context: the client sends the files on its session."""


class SessionBackend(Protocol):
    """Builds with a session, through which the client is asked for files and logins: used by docker CLIs without
    buildx."""

    async def build(
        self,
        request: BuildRequest,
        session_id: str,
        outputs: Sequence[BuildOutput],
        report: Report,
        upload: AsyncIterator[bytes] | None,
    ) -> None: ...

    def cancel(self, build_id: str) -> None: ...


def routes(backend: Builder, sessions: SessionBackend, drives: Drives) -> list[Route]:
    """The build and commit endpoints."""

    async def build(request: web.Request) -> web.StreamResponse:
        parsed = build_request(request)
        if _with_session(request):
            session, outputs = (
                query_text(request, "session"),
                _parse_json(request, "outputs", "outputs", list[BuildOutput]) or [],
            )
            upload = await _uploaded_context(request)
            return await stream_progress(
                request, drives, lambda report: sessions.build(parsed, session, outputs, report, upload)
            )
        body = request.content.iter_chunked(_CHUNK)
        return await stream_progress(request, drives, lambda report: backend.build(parsed, body, report))

    async def key(request: web.Request) -> web.StreamResponse:
        return reply(request, BuildKey(key=await backend.key_of_image(query_text(request, "image"))))

    async def prune(request: web.Request) -> web.StreamResponse:
        # Before 1.39 there was nothing to choose: the cache was emptied.
        every = version_of(request) < (1, 39) or query_flag(request, "all")
        limits = CacheLimits(reserved=_parse_number(request, "keep-storage"))
        if version_of(request) >= (1, 48):
            limits = CacheLimits(
                reserved=_parse_number(request, "reserved-space") or limits.reserved,
                most=_parse_number(request, "max-used-space"),
                free=_parse_number(request, "min-free-space"),
            )
        try:
            wanted = query_filters(request, PRUNE_FILTERS)
        except InvalidArgument as error:
            raise InvalidArgument(f"failed to prune build cache: {error.message}") from None
        return reply(request, await backend.prune(wanted, every=every, limits=limits))

    async def cancel(request: web.Request) -> web.StreamResponse:
        build_id = query_text(request, "id")
        if not build_id:
            raise InvalidArgument("build ID not provided")
        backend.cancel(build_id)
        sessions.cancel(build_id)
        return empty_response(200)

    async def commit(request: web.Request) -> web.StreamResponse:
        config = await read_json(request, ContainerConfig, optional=True)
        options = CommitOptions(
            container=query_text(request, "container"),
            repository=query_text(request, "repo"),
            tag=query_text(request, "tag"),
            comment=query_text(request, "comment"),
            author=query_text(request, "author"),
            pause=query_flag(request, "pause", default=True),
            changes=_parse_changes(request),
            config=None if config == ContainerConfig() else config,
        )
        return reply(request, CommitResponse(id=await backend.commit(options)), 201)

    return [
        Route("POST", "/build", build, cancellable=True),
        Route("GET", "/build/key", key),
        Route("POST", "/build/prune", prune),
        Route("POST", "/build/cancel", cancel),
        Route("POST", "/commit", commit),
    ]


async def _uploaded_context(request: web.Request) -> AsyncIterator[bytes] | None:
    """Of a build with a session: the body, unless it is empty or `remote` says where the files are."""
    first = b"" if query_text(request, "remote") else await request.content.readany()

    async def pieces() -> AsyncIterator[bytes]:
        yield first
        async for piece in request.content.iter_chunked(_CHUNK):
            yield piece

    return pieces() if first else None


def _parse_changes(request: web.Request) -> list[str]:
    """Every `changes` may hold several lines."""
    return [line for change in request.query.getall("changes", []) for line in change.split("\n") if line.strip()]


def build_request(request: web.Request) -> BuildRequest:
    """The query and headers of a build. Raises InvalidArgument naming the parameter."""
    _refuse(request)
    version = version_of(request)
    forced, remote = query_flag(request, "forcerm"), query_text(request, "remote")
    parsed = BuildRequest(
        tags=request.query.getall("t", []),
        dockerfile=query_text(request, "dockerfile"),
        locations={CONTEXT: remote} if remote else {},
        target=query_text(request, "target"),
        quiet=query_flag(request, "q"),
        no_cache=query_flag(request, "nocache"),
        cache_from=_parse_json(request, "cachefrom", "cache sources", list[str]) or [],
        pull=query_flag(request, "pull"),
        remove=forced or query_text(request, "rm") == "" or query_flag(request, "rm"),
        force_remove=forced,
        build_args=_parse_json(request, "buildargs", "build args", dict[str, str | None]) or {},
        labels=_parse_json(request, "labels", "labels", dict[str, str]) or {},
        limits=BuildLimits(
            memory=_parse_number(request, "memory"),
            memory_swap=_parse_number(request, "memswap", -1),
            cpu_shares=_parse_number(request, "cpushares"),
            cpu_period=_parse_number(request, "cpuperiod"),
            cpu_quota=_parse_number(request, "cpuquota", -1),
            cpuset_cpus=query_text(request, "cpusetcpus"),
            cpuset_mems=query_text(request, "cpusetmems"),
        ),
        cgroup_parent=query_text(request, "cgroupparent"),
        shm_size=_shm_size(request),
        platform=query_text(request, "platform") if version >= (1, 32) else "",
        network_mode=query_text(request, "networkmode"),
        host_network=True,
        extra_hosts=[host for text_ in request.query.getall("extrahosts", []) for host in text_.split(",") if host],
        ulimits=_parse_json(request, "ulimits", "ulimits", list[Ulimit]) or [],
        auths=_parse_auths(request),
        build_id=query_text(request, "buildid") if version >= (1, 38) else "",
        buildkit=version >= (1, 38) and query_text(request, "version") == "2",
        aux=version >= (1, 30),
    )
    return parse_buildkit_request(parsed) if _with_session(request) else parsed


def parse_buildkit_request(request: BuildRequest) -> BuildRequest:
    """The same query as BuildKit reads it, with `version=2`: all files are the client's to send, and containers of RUN
    are always removed and never limited."""
    remote = request.locations.get(CONTEXT, _FROM_SESSION)
    own = remote == _FROM_SESSION
    return replace(
        request,
        locations={CONTEXT: CONTEXT, DOCKERFILE: DOCKERFILE} if own else {CONTEXT: remote, DOCKERFILE: remote},
        cache_from=[name.strip() for text_ in request.cache_from for name in text_.split(",") if name.strip()],
        build_args={name: value for name, value in request.build_args.items() if value is not None},
        remove=True,
        force_remove=True,
        limits=BuildLimits(),
        network_mode="" if request.network_mode in SANDBOXES else request.network_mode,
        host_network=False,
    )


def _refuse(request: web.Request) -> None:
    """Raises for parameters beyond this builder, if the client's version has them at all."""
    version = version_of(request)
    if version >= (1, 25) and query_flag(request, "squash"):
        raise InvalidArgument("squash is not supported: use a multi-stage build")
    if version >= (1, 25) and query_text(request, "securityopt"):
        raise InvalidArgument("security options are not supported on linux")
    if version >= (1, 38) and query_text(request, "version") not in ("", "1", "2"):
        raise InvalidArgument(f'invalid version "{query_text(request, "version")}"')
    if _with_session(request):
        return
    if version >= (1, 31) and query_text(request, "remote") == _FROM_SESSION:
        raise NotSupported("remote=client-session: only builds with version=2 have sessions")
    if version >= (1, 40) and query_text(request, "outputs") not in ("", "null", "[]"):
        raise NotSupported("outputs: only builds with version=2 have them")


def _with_session(request: web.Request) -> bool:
    """Whether the client can be asked for files, secrets and logins."""
    return (
        version_of(request) >= (1, 38)
        and query_text(request, "version") == "2"
        and query_text(request, "session") != ""
    )


def _parse_number(request: web.Request, name: str, least: int = 0) -> int:
    value = query_integer(request, name, 0) or 0
    if value < least:
        raise InvalidArgument(f"invalid value for {name}: {value}")
    return value


def _shm_size(request: web.Request) -> int:
    """0 is the default, as for a container; the CLI sends 0 for the default."""
    value = query_integer(request, "shmsize", 0) or 0
    if value < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    return value


def _parse_json[T](request: web.Request, name: str, what: str, kind: type[T]) -> T | None:
    value = query_text(request, name)
    if not value or value == "null":
        return None
    try:
        return lenient.decode(value.encode(), kind)
    except (msgspec.DecodeError, UnicodeEncodeError, RecursionError) as error:
        raise InvalidArgument(f"error reading {what}: {error}") from None


def _parse_auths(request: web.Request) -> dict[str, AuthConfig]:
    """`X-Registry-Config`: base64 (either alphabet) of a map from registry to login. As with dockerd, anything
    else is no login: clients without one send all sorts of things."""
    header = request.headers.get("X-Registry-Config", "")
    if not header:
        return {}
    try:
        raw: Any = base64.urlsafe_b64decode(header.replace("+", "-").replace("/", "_") + "=" * (-len(header) % 4))
        return {} if raw == b"null" else lenient.decode(raw, dict[str, AuthConfig])
    except (binascii.Error, ValueError, RecursionError, msgspec.MsgspecError) as error:
        log.info("ignoring invalid registry credentials path=%s reason=%s", request.path, error)
        return {}
