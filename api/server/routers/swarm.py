"""Swarm endpoints (v1.24 section 3.8): parse, call, reply."""

from aiohttp import web

from api.server.access.notes import notes_of
from api.server.backends import ClusterBackend
from api.server.convert.swarm import swarm_view
from api.server.http import Route, empty_response, query_flag, read_json, reply
from api.server.queries import parse_boolean, required_version
from api.types.cluster import SwarmInit, SwarmJoin, SwarmUpdate, UnlockKey


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def inspect(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        cluster = await control.get_cluster()
        return reply(request, swarm_view(cluster, control.signers()))

    async def init(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.init(await read_json(request, SwarmInit)))

    async def join(request: web.Request) -> web.StreamResponse:
        await backend.join(await read_json(request, SwarmJoin))
        return empty_response(200)

    async def leave(request: web.Request) -> web.StreamResponse:
        await backend.leave(force=query_flag(request, "force"))
        return empty_response(200)

    async def update(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        version = required_version(request)
        update = await read_json(request, SwarmUpdate)
        notes_of(request).specs = (await control.get_cluster()).spec, update.spec()
        await control.update_cluster(
            update.spec(),
            version,
            worker_token=update.join_tokens.worker,
            manager_token=update.join_tokens.manager,
            rotate_worker_token=parse_boolean(request, "rotateWorkerToken"),
            rotate_manager_token=parse_boolean(request, "rotateManagerToken"),
            rotate_unlock_key=parse_boolean(request, "rotateManagerUnlockKey"),
        )
        await backend.store_lock()
        return empty_response(200)

    async def unlock_key(request: web.Request) -> web.StreamResponse:
        return reply(request, UnlockKey(unlock_key=(await backend.control().get_cluster()).unlock_key))

    async def backup(request: web.Request) -> web.StreamResponse:
        """`shoal backup` copies the files itself. This brings them up to date, and gives the audit log its entry."""
        await backend.control().get_cluster()
        return empty_response()

    async def unlock(request: web.Request) -> web.StreamResponse:
        await backend.unlock((await read_json(request, UnlockKey)).unlock_key)
        return empty_response(200)

    return [
        Route("GET", "/swarm", inspect),
        Route("POST", "/swarm/init", init),
        Route("POST", "/swarm/join", join),
        Route("POST", "/swarm/leave", leave),
        Route("POST", "/swarm/update", update),
        Route("POST", "/swarm/backup", backup),
        Route("GET", "/swarm/unlockkey", unlock_key),
        Route("POST", "/swarm/unlock", unlock),
    ]
