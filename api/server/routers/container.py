"""Container endpoints (v1.24 section 3.1): parse, call, reply."""

import base64
import contextlib
from typing import TYPE_CHECKING

import msgspec
from aiohttp import web

from api.errors import InvalidArgument, ShoalError
from api.server.access import runlogs
from api.server.http import (
    Route,
    empty_response,
    hijack,
    is_admin,
    json_stream,
    query_filters,
    query_flag,
    query_integer,
    query_text,
    raw_stream,
    read_cached_body,
    read_json,
    reply,
    stream_type,
    to_json,
    version_of,
)
from api.server.jsoncache import Encoded
from api.server.queries import attach_options, log_options, parse_terminal_size
from api.server.requestkeys import HEADERS, VERSION
from api.server.streams import send_all
from api.server.version_defaults import apply_version_defaults, settle_update
from api.server.websocket import WebSocket
from api.types.container import (
    ContainerSummary,
    CreateBody,
    PathStat,
    UpdateBody,
    WaitError,
    WaitResponse,
)
from api.types.since import Version
from api.wire.accept import NDJSON, json_stream_type, record_separator
from api.wire.framing import UPGRADE_HEADER
from api.wire.stats import adapt_to_version

if TYPE_CHECKING:
    from worker.engine.containers.engine import Containers

FILTERS = (
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
)
CONDITIONS = ("not-running", "next-exit", "removed")
PATH_STAT = "X-Docker-Container-Path-Stat"


def routes(backend: Containers) -> list[Route]:
    """All endpoints of section 3.1. `name` in a path is a container's id, name, or unique id prefix."""
    listed = Encoded(_with_requested_aliases)

    async def list_containers(request: web.Request) -> web.StreamResponse:
        summaries = await backend.list(
            all=query_flag(request, "all"),
            limit=query_integer(request, "limit", 0) or 0,
            size=query_flag(request, "size"),
            filters=query_filters(request, FILTERS),
            since=query_text(request, "since"),
            before=query_text(request, "before"),
        )
        return reply(request, listed.encode_each(summaries, request[VERSION]))

    async def create(request: web.Request) -> web.StreamResponse:
        version = version_of(request)
        platform = query_text(request, "platform") if version >= (1, 41) else ""
        body, options = apply_version_defaults(await read_json(request, CreateBody), version, platform)
        created = await backend.create(query_text(request, "name") or None, body, options)
        if any(name.lower().startswith("shoal.") for name in body.labels or ()):
            from manager.labels.names import object_warnings  # late: a host without a swarm does not load `manager`

            created.warnings += object_warnings("container", body.labels or ())
        return reply(request, created, status=201)

    async def prune(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.prune(query_filters(request)))

    async def inspect(request: web.Request) -> web.StreamResponse:
        details = await backend.inspect(_name_in_path(request), query_flag(request, "size"))
        if version_of(request) >= (1, 25) and not details.host_config.runtime:
            details.host_config = msgspec.structs.replace(details.host_config, runtime=details.default_runtime)
        if request[VERSION] is not None and version_of(request) >= (1, 45):
            networks = details.network_settings.networks  # its endpoints are shared with other answers
            for name, endpoint in networks.items():
                networks[name] = msgspec.structs.replace(endpoint, aliases=endpoint.requested_aliases)
        return reply(request, details)

    async def top(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.top(_name_in_path(request), query_text(request, "ps_args")))

    async def changes(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.changes(_name_in_path(request)))

    async def resize(request: web.Request) -> web.StreamResponse:
        await backend.resize(_name_in_path(request), *parse_terminal_size(request))
        return empty_response(200)

    async def start(request: web.Request) -> web.StreamResponse:
        if query_text(request, "checkpoint") and version_of(request) >= (1, 25):
            raise InvalidArgument("checkpoint is only supported in experimental mode")
        _check_start(await read_cached_body(request))
        await backend.start(_name_in_path(request))
        return empty_response()

    async def stop(request: web.Request) -> web.StreamResponse:
        await backend.stop(_name_in_path(request), query_integer(request, "t"), _query_signal(request))
        return empty_response()

    async def restart(request: web.Request) -> web.StreamResponse:
        await backend.restart(_name_in_path(request), query_integer(request, "t"), _query_signal(request))
        return empty_response()

    async def kill(request: web.Request) -> web.StreamResponse:
        await backend.kill(_name_in_path(request), query_text(request, "signal"))
        return empty_response()

    async def update(request: web.Request) -> web.StreamResponse:
        body = settle_update(await read_json(request, UpdateBody, optional=True), version_of(request))
        return reply(request, await backend.update(_name_in_path(request), body))

    async def rename(request: web.Request) -> web.StreamResponse:
        await backend.rename(_name_in_path(request), query_text(request, "name"))
        return empty_response()

    async def pause(request: web.Request) -> web.StreamResponse:
        await backend.pause(_name_in_path(request))
        return empty_response()

    async def unpause(request: web.Request) -> web.StreamResponse:
        await backend.unpause(_name_in_path(request))
        return empty_response()

    async def wait(request: web.Request) -> web.StreamResponse:
        version = version_of(request)
        condition = query_text(request, "condition") if version >= (1, 30) else ""
        if condition not in ("", *CONDITIONS):
            raise InvalidArgument(f'invalid condition: "{condition}"')
        waiting = backend.waiter(_name_in_path(request), condition or "not-running")
        if version < (1, 30):
            return reply(request, WaitResponse(status_code=await waiting))
        # The response header confirms that the wait is registered: clients start the container only then.
        response = await raw_stream(request, "application/json")
        try:
            respond = WaitResponse(status_code=await waiting)
        except ShoalError as error:
            if version < (1, 34):  # clients without knowledge of `Error` take a response without a body for an error
                return response
            respond = WaitResponse(status_code=125, error=WaitError(message=error.message))
        with contextlib.suppress(ConnectionResetError):
            await response.write(to_json(request, respond) + b"\n")
        return response

    async def remove(request: web.Request) -> web.StreamResponse:
        response = empty_response()

        async def respond() -> None:
            response.headers.update(request[HEADERS])
            with contextlib.suppress(ConnectionResetError):
                await response.prepare(request)
                await response.write_eof()

        await backend.remove(
            _name_in_path(request),
            force=query_flag(request, "force"),
            volumes=query_flag(request, "v"),
            link=query_flag(request, "link"),
            respond=respond,
        )
        return response

    async def attach(request: web.Request) -> web.StreamResponse:
        session = await backend.attach(_name_in_path(request), attach_options(request))
        try:
            connection = await hijack(request, framed=session.framed)
        except BaseException:
            session.close()
            raise
        await session.run(connection)
        return connection.response

    async def logs(request: web.Request) -> web.StreamResponse:
        media_type, options = _json_log_type(request), log_options(request)
        if not is_admin(request):
            options = runlogs.options_for_reader(options, (await backend.inspect(_name_in_path(request))).config.labels)
        if media_type:
            objects = backend.json_logs(_name_in_path(request), options, record_separator(media_type))
            return await send_all(request, objects, media_type)
        pieces = backend.logs(_name_in_path(request), options)
        framed = not backend.has_terminal(_name_in_path(request))
        if UPGRADE_HEADER in request.headers and version_of(request) < (1, 40):
            connection = await hijack(request, framed=framed)
            with contextlib.suppress(ConnectionResetError):
                async for piece in pieces:
                    await connection.write(piece)
                await connection.write_eof()
            await connection.close()
            return connection.response
        return await send_all(
            request, pieces, stream_type(request, framed=framed), chunk_per_frame=framed and options.follow
        )

    async def export(request: web.Request) -> web.StreamResponse:
        pieces = await backend.export(_name_in_path(request))
        first = await anext(aiter(pieces))  # a failure before the first byte is an HTTP status
        return await send_all(request, pieces, "application/octet-stream", first)

    async def stats(request: web.Request) -> web.StreamResponse:
        stream_on = query_flag(request, "stream", True)
        one_shot = version_of(request) >= (1, 41) and query_flag(request, "one-shot")
        if one_shot and stream_on:
            raise InvalidArgument("cannot have stream=true and one-shot=true")
        documents = await backend.stats(_name_in_path(request), stream=stream_on, one_shot=one_shot)
        stream = await json_stream(request)
        with contextlib.suppress(ConnectionResetError):
            async for document in documents:
                system = {"os_type": "linux"} if version_of(request) >= (1, 52) else {}
                await stream.send({**adapt_to_version(document, version_of(request)), **system})
        return stream.response

    async def archive_stat(request: web.Request) -> web.StreamResponse:
        path_stat = await backend.archive_stat(_name_in_path(request), query_text(request, "path"))
        response = empty_response(200)
        response.headers[PATH_STAT] = _encode_header(path_stat)
        return response

    async def archive_get(request: web.Request) -> web.StreamResponse:
        path_stat, pieces = await backend.archive_get(_name_in_path(request), query_text(request, "path"))
        return await send_all(request, pieces, "application/x-tar", headers={PATH_STAT: _encode_header(path_stat)})

    async def archive_put(request: web.Request) -> web.StreamResponse:
        await backend.archive_put(
            _name_in_path(request),
            query_text(request, "path"),
            request.content.iter_any(),
            keep_kinds=query_flag(request, "noOverwriteDirNonDir"),
            as_user=query_flag(request, "copyUIDGID"),
        )
        return empty_response(200)

    async def attach_ws(request: web.Request) -> web.StreamResponse:
        if not web.WebSocketResponse().can_prepare(request):
            raise InvalidArgument("this endpoint speaks the websocket protocol: no upgrade to it was asked for")
        options = attach_options(request, raw=True)
        # The documents before 1.42 have no parameters for the streams. A client that names some gets only those.
        if version_of(request) < (1, 42) and not {"stdin", "stdout", "stderr"} & set(request.query):
            options = msgspec.structs.replace(options, stdin=True, stdout=True, stderr=True)
        session = await backend.attach(_name_in_path(request), options)
        connection = WebSocket(binary=version_of(request) >= (1, 28))
        try:
            await connection.open(request)
        except BaseException:
            session.close()
            raise
        await session.run(connection)
        return connection.response

    one = "/containers/{name}"
    return [
        Route("GET", "/containers/json", list_containers),
        Route("POST", "/containers/create", create),
        Route("POST", "/containers/prune", prune),
        Route("GET", f"{one}/json", inspect),
        Route("GET", f"{one}/top", top),
        Route("GET", f"{one}/logs", logs),
        Route("GET", f"{one}/changes", changes),
        Route("GET", f"{one}/export", export),
        Route("GET", f"{one}/stats", stats),
        Route("POST", f"{one}/resize", resize),
        Route("POST", f"{one}/start", start),
        Route("POST", f"{one}/stop", stop),
        Route("POST", f"{one}/restart", restart),
        Route("POST", f"{one}/kill", kill),
        Route("POST", f"{one}/update", update),
        Route("POST", f"{one}/rename", rename),
        Route("POST", f"{one}/pause", pause),
        Route("POST", f"{one}/unpause", unpause),
        Route("POST", f"{one}/attach", attach),
        Route("GET", f"{one}/attach/ws", attach_ws),
        Route("POST", f"{one}/wait", wait, cancellable=True),
        Route("DELETE", "/containers/{name:.+}", remove),  # a link is removed by `container/alias`
        Route("HEAD", f"{one}/archive", archive_stat),
        Route("GET", f"{one}/archive", archive_get),
        Route("PUT", f"{one}/archive", archive_put),
    ]


def _with_requested_aliases(summary: ContainerSummary, version: Version | None) -> ContainerSummary:
    """From API 1.45 on, `Aliases` has neither the short ID nor the host name, as in an inspection."""
    if version is None or version < (1, 45):
        return summary
    replace, settings = msgspec.structs.replace, summary.network_settings
    networks = {
        name: replace(endpoint, aliases=endpoint.requested_aliases) for name, endpoint in settings.networks.items()
    }
    return replace(summary, network_settings=replace(settings, networks=networks))


def _json_log_type(request: web.Request) -> str:
    """The media type for logs as JSON; "" for the raw stream. Raises InvalidArgument."""
    if version_of(request) < (1, 54):
        return ""
    wanted = query_text(request, "format")
    if wanted not in ("", "json"):
        raise InvalidArgument(f"unsupported log format: {wanted!r:.40}; the only format is json")
    accepted = json_stream_type(request.headers.get("Accept", ""))
    if wanted:
        return accepted or NDJSON
    return accepted if request[VERSION] is not None else ""  # older clients without a version expect the raw stream


def _encode_header(path_stat: PathStat) -> str:
    return base64.b64encode(msgspec.json.encode(path_stat)).decode()


def _query_signal(request: web.Request) -> str:
    return query_text(request, "signal") if version_of(request) >= (1, 42) else ""


def _check_start(body: bytes) -> None:
    """Old clients send the host's settings with the start, where they have no effect since API 1.24. Raises
    InvalidArgument for any."""
    try:
        settings = msgspec.json.decode(body) if body else None
    except msgspec.DecodeError, RecursionError, UnicodeDecodeError:
        return
    if isinstance(settings, dict) and any(settings.values()):
        raise InvalidArgument(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24"
        )


def _name_in_path(request: web.Request) -> str:
    return request.match_info["name"]
