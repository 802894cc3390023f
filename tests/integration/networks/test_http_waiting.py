"""Requests that wait while their route has no task, with the HAProxy of Debian 12 and of Debian 13."""

import asyncio
import hashlib
import itertools
import json
import os
import sys

import pytest
from aiohttp import web
from msgspec.structs import replace

from api.rules.labels.httplabels import HEALTH_PATH
from api.types.readiness import USER_AGENT
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS
from tests.support.labelledroutes import labelled
from tests.support.proxynode import CA, PORT, runner, service
from tests.support.waiting import DEADLINE_S, eventually
from worker.engine.networks.httpproxy import holds, waiting
from worker.engine.networks.httpproxy.process import HaproxyProcess
from worker.engine.networks.httpproxy.supervisor import HttpProxy

pytestmark = pytest.mark.root
URL = "https://shop.test"
ANN, BOB = ("-u", "ann:secret"), ("-u", "bob:hunter2")
POST = ("-d", "a=1")
REQUESTS = [(protocol, *body) for protocol in ("--http1.1", "--http2") for body in ((), POST)]
PLAIN = {"tls": "off"}
GRPC = """
import grpc, sys
from concurrent.futures import ThreadPoolExecutor

def fail(request, context):
    context.abort(grpc.StatusCode.NOT_FOUND, "no such row")

server = grpc.server(ThreadPoolExecutor(1))
methods = {"Fail": grpc.unary_unary_rpc_method_handler(fail)}
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("T", methods)])
server.add_insecure_port("127.0.0.9:" + sys.argv[2])
server.start()
options = [("grpc.ssl_target_name_override", "shop.test"), ("grpc.default_authority", "shop.test")]
channel = grpc.secure_channel("127.0.0.1:443", grpc.ssl_channel_credentials(sys.argv[1].encode()), options)
try:
    channel.unary_unary("/T/Fail")(b"", timeout=30)
except grpc.RpcError as error:
    print(error.code().name, error.details())
"""


@pytest.fixture(params=[HTTP_TOOLS, NEWER_HTTP_TOOLS], ids=["debian12", "debian13"])
def run(request, tmp_path, monkeypatch):
    return runner(request.param, tmp_path, monkeypatch)


def blog(*tasks):
    return service("blog", "blog.test", *tasks, expects_tasks=True)


async def serve(node, options, *tasks, others=(), **listeners):
    assert not await node.apply(await labelled(options, *tasks), *others, **listeners)


async def lose_task(node, options):
    await serve(node, options, 2)
    await serve(node, options)


async def await_streams(node, count, backend=waiting.BACKEND):
    """Until so many requests are in such backends of the newest process."""
    process = HaproxyProcess.find(node.directory)
    await process.connect(lambda: None)
    try:
        async with asyncio.timeout(DEADLINE_S):
            while (await process.api.request("show sess")).count(f" be={backend}") != count:
                await asyncio.sleep(0.02)
    finally:
        process.close()


async def await_sleeping(node, count):
    """Until so many requests wait, and have done so for a measurable time."""
    await await_streams(node, count)
    await asyncio.sleep(2 * waiting.POLL_MS / 1000)


def count_waits(node):
    return sum(sum(held.by_wait.values()) for held in node.proxy.usage().held.values())


async def send(node, *requests):
    """Each request is curl's arguments. Returns a future of the statuses, once all requests wait."""
    statuses = asyncio.gather(*(node.status(*request) for request in requests))
    await await_sleeping(node, len(requests))
    assert not statuses.done()
    return statuses


def test_a_request_that_waits_shows_its_session_cookie_to_the_auth_service_once(run):
    sessions = []

    async def authenticate(request):
        sessions.append(request.cookies["session"])
        return web.Response(status=401 if sessions[-1] == "expired" else 200)

    async def test(node):
        options, auth = {"forward-auth": "service:auth/"}, await labelled({}, 5, name="auth")
        async with node.serving(5, authenticate):
            await serve(node, options, 2, others=[auth])
            await serve(node, options, others=[auth])
            statuses = await send(node, *((URL, "-b", f"session={name}", *POST) for name in ("valid", "expired")))
            await serve(node, options, 3, others=[auth])
            assert await statuses == [200, 401]
        assert sorted(sessions) == ["expired", "valid"]

    run(test)


def test_requests_wait_for_the_next_task_and_arrive_once(run):
    async def test(node):
        await lose_task(node, {"sticky": "true"})
        statuses = await send(node, *((f"{URL}/{n}", *request) for n, request in enumerate(REQUESTS)))
        page = asyncio.gather(node.curl(f"{URL}/4", "-i", "-H", "X-Shoal-Waited: 70000"))
        await await_sleeping(node, 5)
        await serve(node, {"sticky": "true"}, 3)
        assert await statuses == [200] * 4
        head, _, body = (await page)[0].rpartition(" ")[0].partition("\r\n\r\n")
        assert head.lower().count("set-cookie: shoal_task=") == 1
        assert [pair for pair in json.loads(body)["headers"] if pair[0].startswith(("x-shoal", "x-forwarded-for"))] == [
            ["x-forwarded-for", "127.0.0.1"]
        ]
        assert ["connection", "close"] in json.loads(body)["headers"]
        assert sorted(node.received) == ["GET /0", "GET /2", "GET /4", "POST /1", "POST /3"]
        entries = await node.read_whole_log(URL, 5)
        assert [(entry.status, entry.task, entry.reason) for entry in entries] == [(200, "shop.3", "")] * 5
        assert all(0 < entry.waited_ms <= entry.duration_ms < 30_000 for entry in entries)
        await eventually(lambda: node.proxy.usage().services.get("shop") == (6, 0))
        held = node.proxy.usage().held["shop"]
        assert (sum(held.by_wait.values()), held.total_ms) == (5, sum(entry.waited_ms for entry in entries))

    run(test)


def test_uploads_websockets_and_grpc_calls_wait(run, tmp_path):
    content = os.urandom(20 << 20)
    (tmp_path / "upload").write_bytes(content)

    async def digest(request):
        return web.Response(text=hashlib.sha256(await request.content.read()).hexdigest())

    async def shout(node):
        async with node.session.ws_connect("http://127.0.0.1/websocket", headers={"Host": "shop.test"}) as websocket:
            await websocket.send_str("open")
            return await websocket.receive_str()

    async def test(node):
        await lose_task(node, {})
        uploads = asyncio.gather(*(node.curl(URL, option, "-T", "upload") for option in ("--http1.1", "--http2")))
        await await_sleeping(node, 2)
        async with node.serving(5, digest):
            await serve(node, {}, 5)
            assert await uploads == [f"{hashlib.sha256(content).hexdigest()} 200"] * 2

        await lose_task(node, PLAIN)
        answer = asyncio.gather(shout(node))
        await await_sleeping(node, 1)
        await serve(node, PLAIN, 3)
        assert await answer == ["OPEN"]

        await lose_task(node, {"protocol": "h2c"})
        argv = (sys.executable, "-I", "-c", GRPC, CA.decode(), str(PORT))
        process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE, env={})
        await await_sleeping(node, 1)
        await serve(node, {"protocol": "h2c"}, 9)
        assert (await process.communicate())[0] == b"NOT_FOUND no such row\n"

    run(test)


def test_a_request_passes_the_rules_of_the_version_that_serves_it(run):
    async def test(node):
        await lose_task(node, {})
        statuses = await send(node, *((f"{URL}/{n}", *user, *POST) for n, user in enumerate([(), ANN, BOB])))
        await serve(node, {"basic-auth": "secret:users"})
        await await_sleeping(node, 2)
        assert await node.status(URL) == 401
        await serve(node, {"basic-auth": "secret:only-bob"}, 3)
        assert await statuses == [401, 401, 200]
        assert node.received == ["POST /2"]

        await lose_task(node, {})
        statuses = await send(node, (f"{URL}/api/../admin", "--path-as-is"), (f"{URL}/other",), (f"{URL}/api/a",))
        await serve(node, {"path": "/api", "strip-prefix": "true"}, 3)
        assert await statuses == [400, 404, 200]
        assert node.received == ["POST /2", "GET /a"]

    run(test)


def test_a_refused_client_does_not_wait_and_a_wait_does_not_exceed_the_rate_limit(run):
    async def test(node):
        await lose_task(node, {"allow": "192.0.2.0/24"})
        assert await node.status(URL) == 403
        options = {"rate-limit": "3/h"}
        await serve(node, options, 2)
        assert await node.status(URL) == 200
        await serve(node, options)
        statuses = await send(node, *[(URL,)] * 3)
        assert await node.status(URL) == 429
        await serve(node, options, 3)
        assert await statuses == [200] * 3

    run(test)


def test_requests_outlast_a_new_process_and_a_restart_of_the_daemon(run):
    async def restart_daemon(node):
        await node.proxy.close()
        node.proxy = HttpProxy(node.directory, node.access_log)

    async def test(node):
        await serve(node, {}, 2)
        await restart_daemon(node)
        await serve(node, {})  # the task was lost while no daemon ran
        statuses = await send(node, *((f"{URL}/{n}", *request) for n, request in enumerate(REQUESTS)))
        for subnet in ("192.0.2.0/24", "198.51.100.0/24"):
            pid = node.pid
            await serve(node, {}, trusted_proxies=[subnet])
            assert node.pid != pid
            await restart_daemon(node)
            await await_sleeping(node, 4)
        await serve(node, {}, 3, trusted_proxies=[subnet])
        assert await statuses == [200] * 4
        assert len(node.received) == 4
        await eventually(lambda: count_waits(node) == 4)
        assert node.proxy.usage().held["shop"].total_ms >= 4 * 3 * waiting.POLL_MS

    run(test)


@pytest.mark.parametrize("options", [{}, {"header.X-Test": "1"}], ids=["plain", "rules"])
def test_a_route_has_a_limit_of_waiting_requests(run, monkeypatch, options):
    monkeypatch.setattr(waiting, "REQUESTS_MAX", 3)

    async def test(node):
        await serve(node, options, 2, others=[blog(2)])
        await serve(node, options, others=[blog()])
        statuses = await send(node, *[(URL,)] * 3)
        assert await node.status(f"{URL}/more") == 503
        other = asyncio.gather(node.status("http://blog.test/"))
        await await_sleeping(node, 4)
        await serve(node, options, 3, others=[blog(4)])
        assert (await statuses, await other) == ([200] * 3, [200])
        *_, refused = await node.read_whole_log(URL, 5)
        assert (refused.path, refused.waited_ms) == ("/more", 0)
        assert refused.reason.endswith("too many requests wait for one")

    run(test)


def test_a_request_gets_the_503_and_its_page_after_its_time(run, monkeypatch):
    monkeypatch.setattr(waiting, "WAIT_S", 1)

    async def test(node):
        await lose_task(node, {"maintenance-page": "config:page"})
        assert await node.curl(URL, *POST) == "<p>back at 5, 100% %[src] 503"
        await eventually(lambda: node.proxy.usage().services.get("shop") == (1, 1))
        await serve(node, {"maintenance-page": "config:page"}, 3)
        (entry,) = await node.read_whole_log(URL, 1)
        assert (entry.status, entry.reason) == (503, "no task is running and healthy")
        assert 1000 <= entry.waited_ms <= entry.duration_ms < 2 * entry.waited_ms
        assert node.received == ["GET /last"]

    run(test)


def test_a_hold_ends_also_without_a_daemon(run, monkeypatch):
    monkeypatch.setattr(holds, "HOLD_S", 2)

    async def test(node):
        await lose_task(node, {})
        await node.proxy.close()
        node.proxy = HttpProxy(node.directory, node.access_log)
        assert [await node.status(f"{URL}/{n}") for n in range(2)] == [503, 503]
        await serve(node, {})
        assert await node.status(f"{URL}/2") == 503
        await eventually(lambda: node.proxy.usage().services.get("shop") == (3, 3))
        assert count_waits(node) == 1

    run(test)


def test_health_checks_challenges_and_shoals_own_checks_never_wait(run):
    async def test(node):
        for tasks in ((2,), ()):
            await node.apply(service("shop", "shop.test", *tasks, expects_tasks=True, acme_thumbprint="thumb"))
        visitor = await send(node, ("http://shop.test/",))
        assert await node.status(f"http://shop.test{HEALTH_PATH}") == 200
        assert await node.curl("http://shop.test/.well-known/acme-challenge/token") == "token.thumb 200"
        assert await node.status("http://shop.test/", "-A", USER_AGENT) == 503
        assert not visitor.done()
        await node.apply(service("shop", "shop.test", 3, expects_tasks=True))
        assert await visitor == [200]

    run(test)


@pytest.mark.parametrize("is_replaced", [False, True], ids=["one process", "two processes"])
def test_a_post_whose_client_has_left_is_not_delivered(run, is_replaced):
    async def test(node):
        await serve(node, {}, 2, others=[blog(2)])
        await serve(node, {}, others=[blog()])
        listeners = {"trusted_proxies": ["192.0.2.0/24"]} if is_replaced else {}
        requests = [(URL, "--http1.1"), (URL, "--http2"), ("http://blog.test/",)]
        statuses = await send(node, *((*request, *POST, "-m", "3") for request in requests))
        await serve(node, {}, others=[blog()], **listeners)
        assert await statuses == [0] * 3
        await serve(node, {}, 3, others=[blog(3)], **listeners)
        entries = await node.read_whole_log(URL, 3)
        assert node.received == ["GET /last"]
        assert [(entry.task, entry.waited_ms > 0) for entry in entries] == [("", True)] * 3
        assert all(entry.reason.startswith("the client closed the connection") for entry in entries)

    run(test)


def test_a_client_that_closes_its_half_gets_the_response_of_a_serving_task(run):
    arrivals = asyncio.Queue()

    async def respond_slowly(request):
        arrivals.put_nowait(request.method)
        await asyncio.sleep(0.2)
        return web.Response()

    async def test(node):
        await serve(node, PLAIN, 5)
        async with node.serving(5, respond_slowly):
            for method, is_early in itertools.product(("GET", "POST"), (True, False)):
                reader, writer = await asyncio.open_connection("127.0.0.1", 80)
                writer.write(f"{method} / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 0\r\n\r\n".encode())
                if is_early:
                    writer.write_eof()
                assert await asyncio.wait_for(arrivals.get(), DEADLINE_S) == method
                writer.write_eof()
                assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
                writer.close()

    run(test)


def test_a_stop_maintenance_or_another_service_ends_the_wait(run):
    async def test(node):
        without_tasks = await labelled(PLAIN | {"priority": "1"})
        stopped = replace(without_tasks, http=replace(without_tasks.http, expects_tasks=False))
        for services, status in (
            ([stopped], 503),
            ([await labelled(PLAIN | {"maintenance": "true"})], 503),
            ([without_tasks, service("spare", "shop.test", 4)], 200),
            ([blog(4)], 404),
        ):
            await lose_task(node, PLAIN | {"priority": "1"})
            statuses = await send(node, ("http://shop.test/", *POST))
            await node.apply(*services)
            assert (await statuses, await node.status("http://shop.test/")) == ([status], status)

    run(test)


@pytest.mark.parametrize("options", [{}, {"path": "/api", "strip-prefix": "true"}], ids=["plain", "stripped"])
def test_requests_that_come_before_a_crash_is_known_wait_too(run, options):
    async def test(node):
        await serve(node, options, 9)  # nothing listens there
        statuses = asyncio.gather(node.status(f"{URL}/api/a"), node.status(f"{URL}/api/b", *POST))
        await await_streams(node, 2, "rules-" if options else "b0")
        await serve(node, options)
        await await_sleeping(node, 2)
        await serve(node, options, 3)
        assert await statuses == [200, 200]
        prefix = "" if options else "/api"
        assert sorted(node.received) == [f"GET {prefix}/a", f"POST {prefix}/b"]
        entries = await node.read_whole_log(URL, 2)
        assert [(entry.task, entry.waited_ms > 0) for entry in entries] == [("shop.3", True)] * 2

    run(test)


def test_a_trusted_proxys_prefix_does_not_change_the_path_after_a_crash(run):
    async def test(node):
        options, trusted = {"path": "/,/api", "strip-prefix": "true"}, {"trusted_proxies": ["127.0.0.1"]}
        await serve(node, options, 9, **trusted)
        header = ("-H", "X-Forwarded-Prefix: /other")
        statuses = asyncio.gather(node.status(f"{URL}/a", *header), node.status(f"{URL}/api/b", *header))
        await await_streams(node, 2, "rules-")
        await serve(node, options, **trusted)
        await await_sleeping(node, 2)
        await serve(node, options, 3, **trusted)
        assert await statuses == [200, 200]
        assert sorted(node.received) == ["GET /a", "GET /b"]

    run(test)


def test_a_request_that_has_waited_is_not_repeated_if_it_crashes_the_task(run):
    async def test(node):
        await lose_task(node, {})
        statuses = await send(node, (f"{URL}/crash",), (f"{URL}/crash", *POST))
        await serve(node, {}, 3)
        assert await statuses == [502, 502]
        assert sorted(node.received) == ["GET /crash", "POST /crash"]

    run(test)


def test_the_errors_that_visitors_get_are_counted_by_task(run):
    async def test(node):
        for task, count in ((2, 1), (3, 2)):
            await serve(node, {}, task)
            assert await node.status(f"{URL}/fail", "-A", USER_AGENT) == 500
            assert await node.status(URL) == 200
            assert [await node.status(f"{URL}/fail", *request) for request in REQUESTS[:count]] == [500] * count
        await eventually(lambda: node.proxy.usage().task_errors == {"task2": 1, "task3": 2})

    run(test)
