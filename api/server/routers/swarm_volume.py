"""The volumes of the whole swarm: list, move, fail over, back up and restore (api/server/ENDPOINTS.md)."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from aiohttp import web

from api.server.http import Route, empty_response, query_flag, query_text, read_json, reply
from api.types.dataplan import DataPlan, DataRequest
from api.types.volumelocations import Locations
from api.types.volumeviews import (
    BackupBody,
    Images,
    PathsBody,
    RemovalBody,
    Restored,
    RestorePlan,
    SnapshotView,
    SwarmVolumes,
    TransferBody,
    TransferView,
)


class SwarmVolumeBackend(Protocol):
    async def list_volumes(self, service: str, *, sizes: bool) -> SwarmVolumes: ...
    async def measure_paths(self, listed: SwarmVolumes) -> None: ...

    async def list_directories(self, body: PathsBody) -> SwarmVolumes: ...

    async def data_plan(self, stack: str, request: DataRequest) -> DataPlan: ...

    async def missing_images(self, body: Images) -> Images: ...

    async def list_locations(self, stack: str) -> Locations: ...

    async def record_locations(self, body: Locations) -> Locations: ...

    async def remove(self, body: RemovalBody) -> None: ...

    async def move(self, body: TransferBody) -> TransferView: ...

    async def start_failover(self, body: TransferBody) -> TransferView: ...

    async def adopt(self, body: TransferBody) -> TransferView: ...

    async def transfer(self, transfer_id: str) -> TransferView: ...

    async def back_up(self, body: BackupBody) -> list[SnapshotView]: ...

    async def snapshots(self, body: BackupBody) -> list[SnapshotView]: ...

    async def plan_restore(self, body: BackupBody) -> RestorePlan: ...

    async def restore(self, body: BackupBody) -> Restored: ...


def routes(backend: Callable[[], Awaitable[SwarmVolumeBackend]]) -> list[Route]:
    """The routes of this area. The backend is loaded with the first request."""

    async def volumes(request: web.Request) -> web.StreamResponse:
        api = await backend()
        listed = await api.list_volumes(query_text(request, "service"), sizes=query_flag(request, "size"))
        if query_flag(request, "pathSizes"):
            await api.measure_paths(listed)
        return reply(request, listed)

    async def directories(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).list_directories(await read_json(request, PathsBody)))

    async def data_plan(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, DataRequest)
        return reply(request, await (await backend()).data_plan(request.match_info["name"], body))

    async def missing_images(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).missing_images(await read_json(request, Images)))

    async def locations(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).list_locations(query_text(request, "stack")))

    async def record_locations(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).record_locations(await read_json(request, Locations)))

    async def remove(request: web.Request) -> web.StreamResponse:
        await (await backend()).remove(await read_json(request, RemovalBody))
        return empty_response()

    async def move(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).move(await read_json(request, TransferBody)))

    async def failover(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).start_failover(await read_json(request, TransferBody)))

    async def adopt(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).adopt(await read_json(request, TransferBody)))

    async def transfer(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).transfer(request.match_info["id"]))

    async def back_up(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).back_up(await read_json(request, BackupBody)))

    async def snapshots(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).snapshots(await read_json(request, BackupBody)))

    async def plan_restore(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).plan_restore(await read_json(request, BackupBody)))

    async def restore(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).restore(await read_json(request, BackupBody)))

    return [
        Route("GET", "/swarm/volumes", volumes),
        Route("POST", "/swarm/volumes/directories", directories),
        Route("POST", "/swarm/stacks/{name}/data-plan", data_plan),
        Route("POST", "/swarm/missing-images", missing_images),
        Route("GET", "/swarm/volumes/locations", locations),
        Route("POST", "/swarm/volumes/locations", record_locations),
        Route("POST", "/swarm/volumes/remove", remove),
        Route("POST", "/swarm/volumes/move", move),
        Route("POST", "/swarm/volumes/failover", failover),
        Route("POST", "/swarm/volumes/adopt", adopt),
        Route("GET", "/swarm/volumes/transfers/{id}", transfer),
        Route("POST", "/swarm/volumes/backup", back_up, cancellable=True),
        Route("POST", "/swarm/volumes/snapshots", snapshots, cancellable=True),
        # A route of its own: earlier releases would pass over a key for a dry run, and restore.
        Route("POST", "/swarm/volumes/restore-plan", plan_restore, cancellable=True),
        Route("POST", "/swarm/volumes/restore", restore, cancellable=True),
    ]
