"""Volume endpoints: parse, call, reply."""

from typing import TYPE_CHECKING

from aiohttp import web

from api.errors import NotSupported
from api.server.http import Route, empty_response, query_filters, query_flag, read_json, reply, version_of
from api.types.since import Version
from api.types.volume import ANONYMOUS, Volume, VolumeCreate

if TYPE_CHECKING:
    from worker.engine.volumes.store import VolumeStore

DISTINGUISHED: Version = (1, 42)
"""From here on clients know anonymous volumes by their label, and a prune spares named volumes."""


def routes(backend: VolumeStore) -> list[Route]:
    """The volume endpoints over `backend`."""

    async def list_volumes(request: web.Request) -> web.StreamResponse:
        listing = await backend.list(query_filters(request))
        listing.volumes = [_adapt_to_version(version_of(request), volume) for volume in listing.volumes]
        return reply(request, listing)

    async def create(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, VolumeCreate, optional=version_of(request) >= (1, 25))
        if body.cluster_volume_spec:
            raise NotSupported("ClusterVolumeSpec is not supported by this engine")
        return reply(request, _adapt_to_version(version_of(request), await backend.create(body)), status=201)

    async def inspect(request: web.Request) -> web.StreamResponse:
        return reply(request, _adapt_to_version(version_of(request), await backend.inspect(request.match_info["name"])))

    async def update(request: web.Request) -> web.StreamResponse:
        raise NotSupported(f"update {request.match_info['name']}: cluster volumes are not supported by this engine")

    async def prune(request: web.Request) -> web.StreamResponse:
        wanted = query_filters(request)
        if version_of(request) < DISTINGUISHED:
            wanted["all"] = ["true"]
        return reply(request, await backend.prune(wanted))

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.remove(request.match_info["name"], force=query_flag(request, "force"))
        return empty_response()

    return [
        Route("GET", "/volumes", list_volumes),
        Route("POST", "/volumes/create", create),
        Route("POST", "/volumes/prune", prune),
        Route("GET", "/volumes/{name}", inspect),
        Route("PUT", "/volumes/{name}", update),
        Route("DELETE", "/volumes/{name}", remove),
    ]


def _adapt_to_version(version: Version, volume: Volume) -> Volume:
    """Older clients have never seen the label of anonymous volumes."""
    if version < DISTINGUISHED and volume.labels:
        volume.labels = {key: value for key, value in volume.labels.items() if key != ANONYMOUS} or None
    return volume
