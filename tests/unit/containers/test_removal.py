"""A removal that takes its time, and one that fails: what others see of it meanwhile and after."""

import asyncio

import aiohttp
import pytest

from api.errors import Conflict, Internal
from base.supervise import run_alongside
from tests.support.container_http import client
from tests.support.waiting import DEADLINE_S
from tests.unit.containers.conftest import Bench

__all__ = ["client"]


@pytest.mark.promise(
    "1.25/containers.remove.status.409",
    "1.25/containers.list.query.filters.status.removing",
    "1.25/containers.inspect.response.State.Status.removing",
)
async def test_a_second_removal_while_the_first_is_under_way(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    begun, go_on = asyncio.Event(), asyncio.Event()

    async def slow(container_id: str) -> None:
        begun.set()
        await go_on.wait()

    container = await bench.create("web")
    monkeypatch.setattr(bench.runtime, "delete", slow)
    async with asyncio.timeout(10), asyncio.TaskGroup() as group:
        group.create_task(bench.containers.remove("web"))
        await begun.wait()
        with pytest.raises(Conflict, match="removal of container web is already in progress"):
            await bench.containers.remove("web")
        assert (await bench.containers.inspect("web")).state.status == "removing"
        shown = await bench.containers.list(filters={"status": ["removing"]})
        assert [(container.id, container.state) for container in shown] == [(container, "removing")]
        assert not await bench.containers.list(filters={"status": ["exited"]})
        go_on.set()
    assert not await bench.containers.list(all=True)


async def test_a_removal_whose_caller_was_cancelled_comes_to_its_end(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A task's removal is, when the node leaves its swarm."""
    begun, go_on = asyncio.Event(), asyncio.Event()

    async def slow(container_id: str) -> None:
        begun.set()
        await go_on.wait()

    await bench.create("web")
    monkeypatch.setattr(bench.runtime, "delete", slow)
    async with asyncio.timeout(DEADLINE_S), run_alongside(bench.containers.remove("web")) as removing:
        await begun.wait()
        removing.cancel()
        go_on.set()
        await asyncio.wait([removing])
    assert not await bench.containers.list(all=True)
    await bench.create("web")


@pytest.mark.promise("1.34/containers.wait.response.Error")
async def test_a_waiting_client_learns_why_a_removal_failed(
    client: aiohttp.ClientSession, bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken(container_id: str) -> None:
        raise Internal("the disk is on fire")

    await bench.create("web")
    monkeypatch.setattr(bench.runtime, "delete", broken)
    url = "http://x/v{}/containers/web/wait?condition=removed"
    answers = [await client.session.post(url.format(version)) for version in ("1.44", "1.33")]
    with pytest.raises(Internal):
        await bench.containers.remove("web")
    async with asyncio.timeout(DEADLINE_S):
        assert await answers[0].json() == {"StatusCode": 125, "Error": {"Message": "the disk is on fire"}}
        assert (answers[1].status, await answers[1].read()) == (200, b"")
