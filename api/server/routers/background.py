"""The daemon's background tasks, for `shoal doctor` and for tests."""

from typing import Protocol

from aiohttp import web

from api.server.http import Route, reply
from api.types.base import Api


class SupervisedTask(Api, kw_only=True):
    name: str
    on_failure: str
    """`restart` or `exit`."""
    starts: int
    running: bool
    """False during the back-off after a failure."""


class TaskProblem(Api, kw_only=True):
    name: str
    state: str
    """`failing` or `stalled`."""
    failures: int
    object_id: str
    message: str


class BackgroundTasks(Api, kw_only=True):
    supervised: list[SupervisedTask]
    short: list[str]
    """Running tasks that end by themselves, and so declare no policy."""
    problems: list[TaskProblem]


class BackgroundBackend(Protocol):
    def tasks(self) -> BackgroundTasks: ...

    def fail(self, name: str) -> None: ...


def routes(backend: BackgroundBackend) -> list[Route]:
    """The routes of this area."""

    async def tasks(request: web.Request) -> web.StreamResponse:
        return reply(request, backend.tasks())

    async def fail(request: web.Request) -> web.StreamResponse:
        backend.fail(request.query.get("name", ""))
        return web.Response(status=204)

    return [Route("GET", "/debug/background-tasks", tasks), Route("POST", "/debug/background-tasks/fail", fail)]
