"""Endpoints for images from elsewhere: pulls, pushes and searches in registries, and imports of root file systems.

Pulls, pushes and imports stream JSON objects. A failure before the first object is an HTTP status; a later failure is
the last object.
"""

from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, Protocol

from aiohttp import web

from api.errors import InvalidArgument
from api.server.http import Route, auth_config, query_filters, query_flag, query_integer, query_text, reply, version_of
from api.server.platforms import requested_platform
from api.server.streams import Report, stream_progress, stream_upload_progress
from api.types.image import SearchResult

if TYPE_CHECKING:
    from worker.engine.images.service import ImageService
    from worker.engine.registry.registries import Registries

SEARCH_FILTERS = ("stars", "is-automated", "is-official")
SEARCH_LIMIT = 25
_CHUNK = 1 << 20


class ImportBackend(Protocol):
    """Makes images of root file systems."""

    async def import_image(
        self,
        source: str,
        body: AsyncIterator[bytes],
        repository: str,
        tag: str,
        message: str,
        changes: Sequence[str],
        report: Report,
        platform: str = "",
    ) -> str: ...


def clear_automated_flag(results: Sequence[SearchResult], *, automated_only: bool) -> list[SearchResult]:
    """Search results for API 1.44, where no image counts as automated. A search for automated images keeps the images
    that the registry doesn't call automated."""
    matching = [result for result in results if not automated_only or not result.is_automated]
    for result in matching:
        result.is_automated = False
    return matching


def routes(backend: Registries, importer: ImportBackend, drives: ImageService) -> list[Route]:
    """The endpoints over `backend`. `drives` runs the operations that stream progress."""

    def backend_of(request: web.Request) -> Registries:
        """As with dockerd, the registry gets the request's `X-Meta-*` headers."""
        return backend.with_headers([pair for pair in request.headers.items() if pair[0].lower().startswith("x-meta-")])

    async def create(request: web.Request) -> web.StreamResponse:
        """Pull or import: the query decides."""
        image, source = query_text(request, "fromImage"), query_text(request, "fromSrc")
        if bool(image) == bool(source):
            raise InvalidArgument("exactly one of fromImage and fromSrc must be given")
        platform = query_text(request, "platform") if version_of(request) >= (1, 32) else ""
        if image:
            return await pull(request, image, platform)
        return await import_image(request, source, platform)

    async def pull(request: web.Request, image: str, platform: str) -> web.StreamResponse:
        tag, auth = query_text(request, "tag"), auth_config(request)
        return await stream_progress(
            request, drives, lambda report: backend_of(request).pull_tags(image, tag, auth, report, platform)
        )

    async def push(request: web.Request) -> web.StreamResponse:
        name, tag, auth = _name_in_path(request), query_text(request, "tag"), auth_config(request)
        platform = requested_platform(request, (1, 46))
        if platform:  # a missing one is a status, and no error in the stream
            drives.inspect(f"{name}:{tag}" if tag else name, platform)
        announced = version_of(request) >= (1, 25)  # the document of 1.24 has a status for a missing image
        return await stream_progress(
            request,
            drives,
            lambda report: backend_of(request).push(name, tag, auth, report, announced=announced, platform=platform),
        )

    async def distribution(request: web.Request) -> web.StreamResponse:
        platforms = not query_flag(request, "digestonly")
        return reply(
            request,
            await backend.inspect_distribution(_name_in_path(request), auth_config(request), platforms=platforms),
        )

    async def volumes(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.image_volumes(_name_in_path(request), auth_config(request)))

    async def search(request: web.Request) -> web.StreamResponse:
        limit, wanted = query_integer(request, "limit") or SEARCH_LIMIT, dict(query_filters(request, SEARCH_FILTERS))
        nothing_automated = version_of(request) >= (1, 44)
        if nothing_automated and set(wanted.get("is-automated", ())) <= {"false", "0"}:
            wanted.pop("is-automated", None)
        results = await backend_of(request).search(query_text(request, "term"), limit, wanted, auth_config(request))
        if nothing_automated:
            results = clear_automated_flag(results, automated_only="is-automated" in wanted)
        return reply(request, results)

    async def import_image(request: web.Request, source: str, platform: str) -> web.StreamResponse:
        repository, tag = query_text(request, "repo"), query_text(request, "tag")
        changes, message = request.query.getall("changes", []), query_text(request, "message")
        body = request.content.iter_chunked(_CHUNK)
        return await (stream_upload_progress if _is_upload(request) else stream_progress)(
            request,
            drives,
            lambda report: importer.import_image(source, body, repository, tag, message, changes, report, platform),
        )

    return [
        Route("GET", "/images/search", search),
        Route("POST", "/images/create", create, cancellable=lambda request: not _is_upload(request)),
        Route("POST", "/images/{name:.+}/push", push, cancellable=True),
        Route("GET", "/distribution/{name:.+}/json", distribution),
        Route("GET", "/distribution/{name:.+}/volumes", volumes),
    ]


def _is_upload(request: web.Request) -> bool:
    return query_text(request, "fromSrc") == "-"


def _name_in_path(request: web.Request) -> str:
    return request.match_info["name"]
