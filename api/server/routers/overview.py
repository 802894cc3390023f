"""The overview of a swarm and its changes (api/server/ENDPOINTS.md): a single stream for thousands of tasks."""

from contextlib import aclosing

from aiohttp import web

from api.rules.rollout.judge import judge
from api.server.backends import ClusterBackend
from api.server.convert.swarm import task_view
from api.server.http import Route, query_flag, query_text, raw_stream, read_json, reply
from api.server.requestkeys import REDACT
from api.types.overview import with_consequence_entries
from api.types.progress import ProgressRequest


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def overview(request: web.Request) -> web.StreamResponse:
        async with aclosing(backend.control().overview()) as messages:
            response = await raw_stream(request, "application/x-ndjson")
            async for message in messages:
                shown = request[REDACT](message) if REDACT in request else message
                await response.write(shown + b"\n")
        return response

    async def problems(request: web.Request) -> web.StreamResponse:
        current_problems = await backend.control().problems()
        return reply(
            request, current_problems if query_flag(request, "grouped") else with_consequence_entries(current_problems)
        )

    async def status(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.control().service_reports(query_text(request, "service")))

    async def progress(request: web.Request) -> web.StreamResponse:
        control, change = backend.control(), await read_json(request, ProgressRequest)
        (report,) = await control.service_reports(request.match_info["id"])
        tasks = sorted(await control.list_tasks({"service": [report.id]}), key=lambda task: task.meta.created_at)
        completed = {task.id for task in tasks if task.has_completed}
        return reply(request, judge(change, report, [task_view(task) for task in tasks], completed))

    return [
        Route("POST", "/services/{id}/progress", progress),
        Route("GET", "/swarm/picture", overview),
        Route("GET", "/swarm/troubles", problems),
        Route("GET", "/swarm/status", status),
    ]
