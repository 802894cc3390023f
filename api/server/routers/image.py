"""Image endpoints (v1.24 section 3.2, the tarballs of 3.3, and the additions of API 1.25 to 1.44): parse, call, reply.

Long operations stream JSON objects. A failure before the first object is an HTTP status; a later failure is the last
object.
"""

from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, Any

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.server.http import (
    Route,
    empty_response,
    query_filters,
    query_flag,
    query_text,
    raw_stream,
    reply,
    version_of,
)
from api.server.platforms import requested_platform, requested_platforms
from api.server.queries import parse_boolean
from api.server.requestkeys import VERSION
from api.server.streams import stream_upload_progress
from api.types.image import (
    ImageSummary,
)
from api.types.since import Version
from base.clock import ZERO_TIME

if TYPE_CHECKING:
    from worker.engine.images.service import ImageService

FILTERS = ("dangling", "label", "before", "since", "reference", "until")
_CHUNK = 1 << 20
# fmt: off
_OF_CONTAINERS = (
    "Hostname", "Domainname", "AttachStdin", "AttachStdout", "AttachStderr", "Tty", "OpenStdin", "StdinOnce", "Image",
    "NetworkDisabled", "MacAddress", "StopTimeout",
)
# fmt: on
"""Settings that an image's configuration has no longer since 1.50."""
_NEED_NOT_BE = ("ExposedPorts", "Healthcheck", "MacAddress", "NetworkDisabled", "PublishService", "Shell", "StopSignal")


async def _stream_tarball(request: web.Request, pieces: AsyncIterator[bytes]) -> web.StreamResponse:
    response: web.StreamResponse | None = None
    async for piece in pieces:
        if response is None:  # the first piece comes before the head: an unknown image is still a status
            response = await raw_stream(request, "application/x-tar")
        await response.write(piece)
    return response if response is not None else await raw_stream(request, "application/x-tar")


def without_empty_fields(config: dict[str, Any]) -> dict[str, Any]:
    """A configuration for clients after 1.24: without empty optional fields."""
    return {key: value for key, value in config.items() if value or key not in _NEED_NOT_BE}


def summaries_for_version(
    images: Sequence[ImageSummary], version: Version, *, counted: bool = False
) -> list[ImageSummary]:
    """The summaries for a version of the API. In 1.24, an image without a parent has no `ParentId`. Before 1.43,
    `<none>` stands for a missing name, and before 1.51 only disk usage (`counted`) has the number of containers."""
    none, no_digest = ["<none>:<none>"], ["<none>@<none>"]
    summaries = []
    for image in images:
        if version < (1, 51) and not counted:
            image = replace(image, containers=-1)
        if version >= (1, 25) and image.parent_id is UNSET:
            image = replace(image, parent_id="")
        if version < (1, 43) and not image.repo_tags:
            image = replace(image, repo_tags=none, repo_digests=image.repo_digests or no_digest)
        summaries.append(image)
    return summaries


def routes(backend: ImageService) -> list[Route]:
    """The image endpoints over `backend`. `name` in a path is an image's id or reference."""

    async def list_images(request: web.Request) -> web.StreamResponse:
        wanted = query_filters(request, FILTERS)
        version = version_of(request)
        gone = request[VERSION] is not None and version >= (1, 41)
        name = "" if gone else query_text(request, "filter")  # Shoal's older programs name no version
        shared = version >= (1, 42) and query_flag(request, "shared-size")
        manifests = version >= (1, 47) and parse_boolean(request, "manifests")
        identity = version >= (1, 54) and parse_boolean(request, "identity")
        if identity and not manifests:
            raise InvalidArgument("identity requires manifests=1")
        every = query_flag(request, "all")
        summaries = backend.list(wanted, every=every, name=name, shared=shared, manifests=manifests, identity=identity)
        return reply(request, summaries_for_version(summaries, version))

    async def inspect(request: web.Request) -> web.StreamResponse:
        wanted = requested_platform(request, (1, 49))
        manifests = version_of(request) >= (1, 48) and parse_boolean(request, "manifests")
        if wanted and manifests:
            raise InvalidArgument("conflicting options: manifests and platform options cannot both be set")
        details = backend.inspect(_name_in_path(request), wanted, manifests=manifests)
        if details.created is UNSET and version_of(request) < (1, 44):
            details.created = ZERO_TIME
        if request[VERSION] is not None and version_of(request) >= (1, 25):
            details.config, details.container_config = (
                without_empty_fields(details.config),
                without_empty_fields(details.container_config),
            )
        if request[VERSION] is not None and version_of(request) >= (1, 50):
            details.config = {key: value for key, value in details.config.items() if key not in _OF_CONTAINERS}
        return reply(request, details)

    async def history(request: web.Request) -> web.StreamResponse:
        return reply(request, backend.history(_name_in_path(request), requested_platform(request, (1, 48))))

    async def attestations(request: web.Request) -> web.StreamResponse:
        if version_of(request) < (1, 55):
            raise InvalidArgument("GET /images/{name}/attestations requires minimum API version 1.55")
        platforms, kinds = requested_platforms(request, "platform", (1, 55)), request.query.getall("type", [])
        if len(platforms) > 1:
            raise InvalidArgument("multiple platforms are not supported")
        whole = parse_boolean(request, "statement")
        statements = await backend.list_attestations(_name_in_path(request), "".join(platforms))
        statements = [statement for statement in statements if not kinds or statement.predicate_type in kinds]
        return reply(request, [statement if whole else replace(statement, statement=UNSET) for statement in statements])

    async def tag(request: web.Request) -> web.StreamResponse:
        await backend.tag(_name_in_path(request), query_text(request, "repo"), query_text(request, "tag"))
        return empty_response(201)

    async def remove(request: web.Request) -> web.StreamResponse:
        force, prune = query_flag(request, "force"), not query_flag(request, "noprune")
        platforms = requested_platforms(request, "platforms", (1, 50))
        if len(platforms) > 1:
            raise InvalidArgument("multiple platforms are not supported")
        platform = "".join(platforms)
        return reply(request, await backend.remove(_name_in_path(request), force=force, prune=prune, platform=platform))

    async def prune(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.prune(query_filters(request)))

    async def load(request: web.Request) -> web.StreamResponse:
        quiet, only = query_flag(request, "quiet"), _archive_platforms(request)
        body = request.content.iter_chunked(_CHUNK)
        # Clients of `load` look for an archive's error in the stream.
        return await stream_upload_progress(
            request,
            backend,
            lambda report: backend.load(body, report, quiet=quiet, only=only),
            in_stream=True,
        )

    async def save_one(request: web.Request) -> web.StreamResponse:
        return await save(request, [_name_in_path(request)])

    async def save_many(request: web.Request) -> web.StreamResponse:
        return await save(request, request.query.getall("names", []))

    async def save(request: web.Request, names: Sequence[str]) -> web.StreamResponse:
        layout = version_of(request) >= (1, 25)
        return await _stream_tarball(request, backend.save(names, layout=layout, only=_archive_platforms(request)))

    one = "/images/{name:.+}"
    return [
        Route("GET", "/images/json", list_images),
        Route("GET", "/images/get", save_many),
        Route("POST", "/images/load", load),
        Route("POST", "/images/prune", prune),
        Route("GET", f"{one}/json", inspect),
        Route("GET", f"{one}/history", history),
        Route("GET", f"{one}/attestations", attestations),
        Route("GET", f"{one}/get", save_one),
        Route("POST", f"{one}/tag", tag),
        Route("DELETE", one, remove),
    ]


def _archive_platforms(request: web.Request) -> Sequence[str]:
    """Before 1.52 only the first one counts."""
    platforms = list(dict.fromkeys(requested_platforms(request, "platform", (1, 48))))
    return platforms if version_of(request) >= (1, 52) else platforms[:1]


def _name_in_path(request: web.Request) -> str:
    return request.match_info["name"]
