"""While a service runs two versions, a static file that one lacks comes from the other. With both HAProxy versions."""

import asyncio
import contextlib
import re
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from api.types.dataplane import OverlayService
from api.types.httpproxy import ForwardAuth, HttpPolicy, HttpUsers, RateLimit
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS
from tests.support.proxynode import Node, Run, certificate, runner, service
from tests.support.users import SHA512
from tests.support.waiting import eventually
from worker.engine.networks.httpproxy import secondtry
from worker.engine.networks.httpproxy.runtimeapi import RuntimeApi
from worker.engine.networks.httpproxy.supervisor import HttpProxy

pytestmark = pytest.mark.root
URL = "https://shop.test"
CERTIFICATE = certificate("shop.test")
VERSIONS = {11: 1, 12: 1, 13: 1, 21: 2, 22: 2, 29: 2}
"""By task. Nothing listens at the address of the last one."""


@pytest.fixture(params=[HTTP_TOOLS, NEWER_HTTP_TOOLS], ids=["debian12", "debian13"])
def run(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    return runner(request.param, tmp_path, monkeypatch)


def shop(*tasks: int, standby: tuple[int, ...] = (), **route: Any) -> OverlayService:
    """As a manager sends it."""
    plain = service("shop", "shop.test", *tasks, idle=standby, certificates=[CERTIFICATE], **route)
    numbers = (*tasks, *standby)
    if len({VERSIONS[number] for number in numbers}) == 1:
        return plain
    marked = [
        replace(task, version=VERSIONS[number], standby=number in standby)
        for number, task in zip(numbers, plain.tasks, strict=True)
    ]
    return replace(plain, tasks=marked)


@contextlib.asynccontextmanager
async def programs(node: Node) -> AsyncIterator[list[int]]:
    """Version N has `/` and the files `/vN.*`. Yields the tasks that have got a request, in order."""
    asked: list[int] = []

    async def serve(request: web.BaseRequest) -> web.Response:
        task = int(request.transport.get_extra_info("sockname")[0].rpartition(".")[2])
        asked.append(task)
        assert "X-Shoal-Request" not in request.headers or not request.path.endswith(".js")
        if request.path == "/slow":
            await node.release.wait()
        if request.path == "/crash.js" or (request.path == "/once.js" and len(asked) == 1):
            request.transport.close()
        if request.path in ("/", "/slow", "/once.js") or request.path.startswith(f"/v{VERSIONS[task]}."):
            return web.Response(text=str(task))
        if "page" in request.query:
            return web.Response(text="page", content_type="text/html", headers={"Cache-Control": "max-age=60"})
        return web.Response(status=404, text="not here" + " " * int(request.query.get("padding", 0)))

    async with contextlib.AsyncExitStack() as stack:
        for task in list(VERSIONS)[:-1]:
            await stack.enter_async_context(node.serving(task, serve))
        yield asked


async def count_ok(node: Node, url: str, *options: str) -> int:
    return (await node.curl(url, "-w", "<%{http_code}>", *options)).count("<200>")


async def ask_proxy(node: Node, command: str) -> str:
    """Over a connection of its own, because the supervisor uses the other one at any time."""
    with contextlib.closing(await RuntimeApi.connect(node.directory, node.pid)) as api:
        return await api.request(command)


async def assert_logged(node: Node, *requests: tuple[str, int]) -> None:
    """`requests`: the path and the status of all requests so far."""
    entries = await node.read_whole_log(URL, len(requests))
    assert [(entry.path, entry.status) for entry in entries] == sorted(requests)


def test_a_static_file_comes_from_the_other_version(run: Run) -> None:
    async def test(node: Node) -> None:
        async with programs(node) as asked:
            await node.apply(shop(11, 12))
            pid = node.pid
            for tasks in ((11, 21), (11, 12, 13, 21), (11, 21, 22)):
                assert not await node.apply(shop(*tasks))
                for options in (("--http1.1",), ("--http2", "--parallel"), ("--head",)):
                    asked.clear()
                    assert await count_ok(node, URL + "/{v1.js,v2.CSS}?padding=200000&n=[1-20]", *options) == 40
                    assert 40 < len(asked) <= 80
                assert not await ask_proxy(node, f"show map {secondtry.MISSES}")
            for tasks in ((11,), (21, 22)):
                await node.apply(shop(*tasks))
                asked.clear()
                assert await node.status(f"{URL}/missing.js") == 404
                assert len(asked) == 1
            assert node.pid == pid

    run(test)


def test_a_page_in_place_of_a_static_file_is_a_miss(run: Run) -> None:
    async def test(node: Node) -> None:
        async def get(path: str, *options: str) -> str:
            return await node.curl(URL + path, "-w", " %{http_code} [%header{cache-control}]", *options)

        async with programs(node) as asked:
            await node.apply(shop(21, standby=(11,)))
            assert await get("/v1.js?page") == "11 200 []"
            assert await get("/gone.js?page") == "page 200 [no-store]"
            assert await get("/gone.js") == "not here 404 [no-store]"
            await assert_logged(node, ("/v1.js", 200), ("/gone.js", 200), ("/gone.js", 404))
            asked.clear()
            assert await get("/v1.js?page", "-HAccept: text/html,*/*") == "page 200 [no-store]"
            assert await get("/about?page") == "page 200 [max-age=60]"
            await node.apply(shop(21))
            assert await get("/v1.js?page") == "page 200 [max-age=60]"
            assert asked == [21] * 3
            await node.apply(shop(21, standby=(11,), policy=HttpPolicy(headers=(("cache-control", "max-age=9"),))))
            assert [await get("/v1.js?page"), await get("/gone.js?page")] == [
                "11 200 [max-age=9]",
                "page 200 [no-store]",
            ]

    run(test)


def test_only_static_files_are_repeated_and_a_missing_one_counts_once(run: Run) -> None:
    async def test(node: Node) -> None:
        async with programs(node) as asked:
            await node.apply(shop(11, 12, 21))
            others = [("/gone",), ("/gone.html",), ("/gone.json",), ("/gone?a.js",), ("/gone.js", "-d", "a=1")]
            for path, *options in others:
                assert await node.status(URL + path, *options) == 404
            assert len(asked) == len(others)
            asked.clear()
            assert await node.curl(f"{URL}/gone.js", "-HX-Shoal-Request: a") == "not here 404"
            assert sorted(VERSIONS[task] for task in asked) == [1, 2]
            assert await count_ok(node, f"{URL}/v2.js?[1-6]") == 6
            entries = await node.read_whole_log(URL, len(others) + 7)
            assert len(entries) == len(others) + 7
            entries = [entry for entry in entries if entry.method == "GET" and entry.path.endswith(".js")]
            assert [(entry.path, entry.status, entry.task, entry.client) for entry in entries] == [
                ("/gone.js", 404, f"shop.{asked[1]}", "127.0.0.1"),
                *[("/v2.js", 200, "shop.21", "127.0.0.1")] * 6,
            ]
            await node.proxy._reconcile(check=True)
            total = len(others) + len(entries) + 1
            assert node.proxy.usage().services["shop"] == (total, 0)
            await eventually(lambda: [route.answered for route in node.proxy.usage().routes] == [total])

    run(test)


def test_the_first_try_keeps_its_balancing_and_its_retries(run: Run) -> None:
    async def test(node: Node) -> None:
        async with programs(node) as asked:
            await node.apply(shop(11, 21))
            assert await node.status(f"{URL}/once.js") == 200
            assert len(asked) == 2
            asked.clear()
            async with asyncio.TaskGroup() as group:
                group.create_task(node.curl(f"{URL}/slow"))
                await eventually(lambda: asked)
                await node.curl(f"{URL}/gone.js?[1-5]")
                node.release.set()
            busy, *tries = asked
            assert busy not in tries[::2], "the task with the fewest open requests gets the first try"
            await node.apply(shop(11, 12, 13, 21, round_robin=True))
            asked.clear()
            await node.curl(f"{URL}/gone.js?[1-12]")
            assert Counter(asked[::2]) == {11: 3, 12: 3, 13: 3, 21: 3}
            await node.apply(shop(11, 12, 29))
            assert await count_ok(node, f"{URL}/v1.js?[1-6]") == 6
            assert await node.curl(f"{URL}/gone.js") == "not here 404"
            assert await node.status(f"{URL}/crash.js") == 502

    run(test)


def test_a_task_on_standby_gets_only_second_tries_and_no_sticky_session(run: Run) -> None:
    async def test(node: Node) -> None:
        async with programs(node) as asked:
            await node.apply(shop(11, sticky=True))
            cookie = re.search(r"shoal_task=\w+", await node.curl(URL, "-i"))[0]
            await node.apply(shop(11, 21, sticky=True))
            asked.clear()
            assert "shoal_task" not in await node.curl(f"{URL}/{{v1.js,v2.js,}}", "-i", "-b", cookie)
            assert asked == [11, 11, 21, 11]
            for is_new_process in (False, True):
                await node.apply(shop(21, standby=(11,), sticky=True), access_log=not is_new_process)
                asked.clear()
                assert await count_ok(node, f"{URL}/{{,,,v1.js}}", "-b", cookie) == 4
                assert asked == [21, 21, 21, 21, 11]
            await node.proxy.close()
            node.proxy = HttpProxy(node.directory, node.access_log)
            await node.apply(shop(21, standby=(11,), sticky=True), access_log=False)
            assert await node.curl(f"{URL}/v1.js") == "11 200"
            await node.apply(shop(21, sticky=True), access_log=False)
            assert await node.status(f"{URL}/v1.js") == 404

    run(test)


def test_a_second_try_does_not_return_a_task_on_standby_to_the_balancing(run: Run) -> None:
    """HAProxy would also keep it there after its deletion, and crash."""

    async def test(node: Node) -> None:
        async with programs(node) as asked:
            await node.apply(shop(11, 21))
            pid = node.pid
            await node.apply(shop(21, standby=(11,)))
            assert await node.curl(f"{URL}/v1.js") == "11 200"
            asked.clear()
            assert await count_ok(node, f"{URL}/?[1-6]") == 6
            for _ in ("disables the server", "deletes it"):
                await node.apply(shop(21))
                await node.proxy._reconcile(check=True)
            assert await count_ok(node, f"{URL}/?[1-6]") == 6
            assert asked == [21] * 12
            assert node.pid == pid

    run(test)


def test_both_tries_pass_the_rules_of_the_route_and_count_once_for_its_limit(run: Run) -> None:
    async def test(node: Node) -> None:
        async with programs(node) as asked:
            login = {"policy": HttpPolicy(users_secret="users"), "users": HttpUsers(id="s1", lines=SHA512)}
            for status, route in ((401, login), (403, {"policy": HttpPolicy(allow=("10.0.0.0/8",))})):
                await node.apply(shop(21, standby=(11,), routes=[shop(21, **route).http]))
                assert await node.status(f"{URL}/v1.js", "-HX-Real-IP: 10.0.0.1") == status
            assert asked == []
            await node.apply(shop(21, standby=(11,), routes=[shop(21, **login).http]))
            assert await node.curl(f"{URL}/v1.js", "-u", "bob:hunter2") == "11 200"
            limit = RateLimit(requests=5, period_s=3600)
            policy = HttpPolicy(strip_prefix=True, headers=(("X-Shop", "yes"),), rate_limit=limit)
            await node.apply(shop(21, standby=(11,), paths=["/app/"], policy=policy))
            output = await node.curl(f"{URL}/app/v1.js?[1-7]", "-w", "<%{http_code} %header{x-shop}>")
            assert re.findall(r"<(\d+) yes>", output) == ["200"] * 5 + ["429"] * 2

    run(test)


def test_a_request_with_a_body_has_one_try_and_is_logged(run: Run) -> None:
    async def test(node: Node) -> None:
        async with programs(node) as asked:
            await node.apply(shop(21, standby=(11,)))
            for protocol in ("--http1.1", "--http2"):
                for length in ((), ("-HTransfer-Encoding: chunked",)):
                    output = await node.curl(f"{URL}/v1.js?[1-5]", protocol, "-XGET", "-d", "a=1", *length)
                    assert output == "not here 404" * 5
            assert asked == [21] * 20
            assert not await ask_proxy(node, f"show map {secondtry.MISSES}")
            await assert_logged(node, *[("/v1.js", 404)] * 20)
            assert await node.curl(f"{URL}/v1.js", "-HContent-Length: 0") == "11 200"

    run(test)


def test_the_notes_of_clients_that_have_left_are_dropped_while_two_versions_run(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(secondtry, "MISSES_MAX", 2)

    async def test(node: Node) -> None:
        await node.apply(shop(11, 21))
        for request in range(3):
            assert not await ask_proxy(node, f"add map {secondtry.MISSES} request{request} server")
        await node.proxy._reconcile(check=True)
        assert not await ask_proxy(node, f"show map {secondtry.MISSES}")

    run(test)


def test_forward_authentication_keeps_its_new_cookie_and_its_refusal(run: Run) -> None:
    sessions: list[str] = []

    async def authenticate(request: web.BaseRequest) -> web.Response:
        session = request.cookies["session"]
        sessions.append(session)
        if session == "expiring":
            return web.Response(headers={"Set-Cookie": "session=renewed"})
        return web.Response(status=200 if session == "valid" else 404)

    async def test(node: Node) -> None:
        async with programs(node) as asked, node.serving(40, authenticate):
            policy = HttpPolicy(forward_auth=ForwardAuth(service="auth", path="/"))
            assert not await node.apply(shop(21, standby=(11,), policy=policy), service("auth", "auth.test", 40))
            output = await node.curl(f"{URL}/v1.js", "-i", "-b", "session=expiring")
            assert "session=renewed" in output
            assert output.endswith("not here 404")
            assert await node.status(f"{URL}/v1.js", "-b", "session=unknown") == 404
            assert await node.curl(f"{URL}/v1.js", "-b", "session=valid") == "11 200"
            assert (sessions, asked) == (["expiring", "unknown", "valid", "valid"], [21, 21, 11])
            await assert_logged(node, ("/v1.js", 404), ("/v1.js", 404), ("/v1.js", 200))

    run(test)
