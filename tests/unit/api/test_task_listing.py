"""A long list of tasks is converted in steps, so that a leader keeps sending its heartbeats."""

import asyncio

import aiohttp

from api.server.app import App
from api.server.routers import task
from api.types.objects import Task


class Backend:
    def __init__(self, tasks):
        self.tasks = tasks

    def control(self):
        return self

    def networks(self):
        return {}

    async def list_tasks(self, filters):
        return self.tasks


async def test_other_work_runs_while_many_tasks_are_listed(tmp_path, monkeypatch):
    ids = [f"task{number}" for number in range(2 * task.BATCH + 1)]
    converted, seen = [], set()
    convert = task.task_view

    def record(stored, *arguments, **options):
        if not converted:
            asyncio.get_running_loop().call_soon(lambda: seen.add(len(converted)))
        converted.append(stored)
        return convert(stored, *arguments, **options)

    monkeypatch.setattr(task, "task_view", record)
    app = App(task.routes(Backend([Task(id=name) for name in ids])), server_name="Shoal/test")
    path = str(tmp_path / "s.sock")
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), path))
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(path)) as session:
        response = await session.get("http://x/v1.44/tasks")
        assert [listed["ID"] for listed in await response.json()] == ids
    await app.close()
    assert seen == {task.BATCH}
