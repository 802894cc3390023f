"""Task endpoints (v1.24 section 3.10): parse, call, reply."""

import asyncio

from aiohttp import web

from api.server.backends import ClusterBackend
from api.server.convert.swarm import task_view
from api.server.http import Route, is_first, query_filters, reply

FILTERS = ("id", "name", "service", "node", "label", "desired-state", "_up-to-date", "runtime", "volume")
BATCH = 500
"""Tasks that a listing converts in one step. Ten thousand at once would delay Raft's heartbeats."""


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def list_tasks(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        tasks = await control.list_tasks(query_filters(request, FILTERS))
        networks = control.networks()
        views = []
        for start in range(0, len(tasks), BATCH):
            if start:
                await asyncio.sleep(0)
            views += [task_view(task, networks, first=is_first(request)) for task in tasks[start : start + BATCH]]
        return reply(request, views)

    async def inspect(request: web.Request) -> web.StreamResponse:
        control = backend.control()
        task = await control.get_task(request.match_info["id"])
        return reply(request, task_view(task, control.networks(), first=is_first(request)))

    return [
        Route("GET", "/tasks", list_tasks),
        Route("GET", "/tasks/{id}", inspect),
    ]
