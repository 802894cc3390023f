"""The options of routes and the access log, from labels to what curl and Chromium see."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import uuid
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from api.types.accesslog import AccessEntry, AccessQuery
from api.types.httpproxy import ForwardAuth, HttpPolicy
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS
from tests.support.labelledroutes import labelled
from tests.support.proxynode import Node, Run, runner, service
from tests.support.waiting import eventually
from worker.engine.networks.httpproxy import config, policy, supervisor
from worker.engine.networks.httpproxy.supervisor import HttpProxy

pytestmark = pytest.mark.root
REQUESTS = [(protocol, *body) for protocol in ("--http1.1", "--http2") for body in ((), ("-d", "a=1"))]
"""With a body, a request passes the backend `once`."""
URL = "https://shop.test"
ANN = ("-u", "ann:secret")


@pytest.fixture(params=[HTTP_TOOLS, NEWER_HTTP_TOOLS], ids=["debian12", "debian13"])
def run(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    return runner(request.param, tmp_path, monkeypatch)


async def shop(node: Node, options: dict[str, str], **listeners: Any) -> None:
    assert not await node.apply(await labelled(options, 2), **listeners)


async def statuses(node: Node, path: str, *options: str) -> set[int]:
    return {await node.status(URL + path, *request, *options) for request in REQUESTS}


async def received_headers(node: Node, path: str, *options: str) -> list[list[str]]:
    return json.loads((await node.curl(URL + path, *options)).rpartition(" ")[0])["headers"]


async def logged(node: Node, count: int, **query: Any) -> list[AccessEntry]:
    await eventually(lambda: len(node.access_log.read(AccessQuery(**query)).entries) >= count)
    return node.access_log.read(AccessQuery(**query)).entries


def test_each_request_is_logged_once_with_its_task_and_reason(run: Run) -> None:
    async def test(node: Node) -> None:
        quiet = {"route.quiet.path": "/quiet", "route.quiet.log": "false"}
        closed = {"route.closed.path": "/closed", "route.closed.port": "9"}
        limited = {"route.small.path": "/small", "route.small.body-limit": "1"}
        await node.apply(await labelled(quiet | closed | limited, 2), service("empty", "empty.test"))
        await node.curl(f"{URL}/a?token=1", "-A", 'caf\u00e9\t"1"')
        await statuses(node, "/quiet")
        await node.curl("http://shop.test/.well-known/shoal/health")
        for url in ("/b", "/closed", "/small"):
            await node.curl(URL + url, "-d", "a=1")
        for url in ("http://empty.test/", "http://other.test/", "http://shop.test/", "https://other.test/"):
            await node.curl(url)
        handshake, *entries = await node.read_whole_log(URL, 8)
        assert [(e.service_id, e.method, e.path, e.status, e.task, e.reason) for e in entries] == [
            ("shop", "GET", "/", 308, "", "redirected to HTTPS"),
            ("", "GET", "/", 404, "", "no route for this host and path"),
            ("empty", "GET", "/", 503, "", "no task is running and healthy"),
            ("shop", "GET", "/a", 200, "shop.2", ""),
            ("shop", "POST", "/b", 200, "shop.2", ""),
            ("shop", "POST", "/closed", 503, "shop.2", "no task accepted the connection"),
            ("shop", "POST", "/small", 413, "", "the body exceeds the limit"),
        ]
        assert "handshake" in handshake.reason
        assert {entry.client for entry in (handshake, *entries)} == {"127.0.0.1"}
        (page,) = [entry for entry in entries if entry.path == "/a"]
        assert page.host == "shop.test"
        assert page.user_agent == 'café\t"1"'
        assert page.sent_bytes > 0
        assert [entry.path for entry in await logged(node, 1, service_ids=["empty"])] == ["/"]

    run(test)


def test_a_post_without_a_response_is_logged_once(run: Run) -> None:
    async def test(node: Node) -> None:
        async def never(request: web.BaseRequest) -> web.Response:
            await node.release.wait()
            return web.Response()

        await node.apply(await labelled({"route.slow.path": "/slow", "route.slow.port": "81"}, 2))
        await node.curl(f"{URL}/{{a,crash}}", "-d", "a=1")  # the second request reuses the connection to the task
        async with node.serving(2, never, 81):
            await node.curl(f"{URL}/slow", "-d", "a=1", "-m", "1")
            node.release.set()
            await logged(node, 3)
        entries = await node.read_whole_log(URL, 3)
        assert [entry.path for entry in entries] == ["/a", "/crash", "/slow"]
        assert (entries[1].status, entries[1].reason) == (502, "the task closed the connection without a response")

    run(test)


def test_the_log_has_the_requests_during_a_restart_of_the_daemon_and_can_be_turned_off(run: Run) -> None:
    async def test(node: Node) -> None:
        await shop(node, {})
        await node.curl(f"{URL}/[1-100]")
        await logged(node, 100)
        await node.proxy.close()
        await node.curl(f"{URL}/[101-600]")
        with socket.socket(socket.AF_UNIX) as probe, contextlib.chdir(node.directory / config.CHROOT):
            probe.connect(config.LOG_SOCKET)  # HAProxy 2.6 would use a whole CPU if this were refused
        node.proxy = HttpProxy(node.directory, node.access_log)
        await shop(node, {})
        await eventually(lambda: node.access_log.read(AccessQuery(tail=1)).entries[0].path == "/600")
        rest = node.access_log.read(AccessQuery())
        numbers = sorted(int(entry.path[1:]) for entry in rest.entries)
        assert numbers == [*range(1, 101), *range(numbers[100], 601)]
        assert numbers[100] < 200, "HAProxy loses only the lines that it sends before it notices the closed connection"
        await shop(node, {}, access_log=False)
        assert await statuses(node, "/off") == {200}
        await shop(node, {})
        await node.curl(f"{URL}/on")
        assert [entry.path for entry in await logged(node, 1, cursor=rest.cursor)] == ["/on"]

    run(test)


def test_route_with_basic_authentication(run: Run) -> None:
    async def test(node: Node) -> None:
        other = {"route.bob.path": "/bob", "route.bob.basic-auth": "secret:only-bob"}
        await shop(node, {"basic-auth": "secret:users"} | other)
        assert 'www-authenticate: Basic realm="Restricted"' in await node.curl(URL, "-i")
        for wrong in ((), ("-u", "ann:wrong"), ("-u", "eve:secret"), ("-u", "ann:"), ("-HAuthorization: Bearer a",)):
            assert await statuses(node, "/", *wrong) == {401}
        assert node.received == []
        assert await statuses(node, "/", *ANN) == await statuses(node, "/", "-u", "bob:hunter2") == {200}
        assert (await statuses(node, "/bob", *ANN), await statuses(node, "/bob", "-u", "bob:hunter2")) == ({401}, {200})
        await shop(node, {"basic-auth": "secret:users"}, access_log=False)  # a new process, which has counted nothing
        assert (await node.curl(f"{URL}/[1-50]", *ANN)).count(" 200") == 50
        assert (await node.curl(f"{URL}/[1-50]", "-u", "ann:stale")).count(" 401") == 50, "one password counts once"
        assert (await node.curl("https://ann:wrong[1-50]@shop.test/")).count(" 401") < policy.CHECKS_MAX
        assert (await node.status(URL, "-u", "bob:hunter2"), await node.status(URL, *ANN)) == (429, 200)
        await shop(node, {"basic-auth": "secret:only-bob"})
        assert await statuses(node, "/", *ANN) == {401}

    run(test)


@pytest.mark.parametrize(
    ("login", "refused"), [({"basic-auth": "secret:users"}, 401), ({"forward-auth": "service:auth/"}, 503)]
)
def test_only_preflight_requests_are_exempt_and_only_on_request(run: Run, login: dict[str, str], refused: int) -> None:
    headers = ("-HOrigin: https://a.test", "-HAccess-Control-Request-Method: PUT")

    async def test(node: Node) -> None:
        await shop(node, login)
        assert await node.status(URL, "-XOPTIONS", *headers) == refused
        await shop(node, login | {"preflight": "true"})
        assert await node.status(URL, "-XOPTIONS", *headers, "-u", "ann:wrong") == 200
        assert await node.status(URL, "-XOPTIONS") == refused
        assert await statuses(node, "/", *headers, "-u", "ann:wrong") == {refused}

    run(test)


def test_a_node_without_the_password_hashes_serves_nothing(run: Run) -> None:
    async def test(node: Node) -> None:
        protected = await labelled({"basic-auth": "secret:users", "tls": "off"}, 2)
        assert not protected.without_keys.http.routes[0].users.lines
        for state, expected in (
            (protected.without_keys, (503, 503)),  # after a reboot
            (protected, (401, 200)),
            (protected.without_keys, (401, 200)),  # after a restart of the daemon
            (await labelled({"basic-auth": "secret:removed", "tls": "off"}, 2), (503, 503)),
        ):
            await node.proxy.close()
            node.proxy = HttpProxy(node.directory)
            assert not await node.apply(state)
            assert (await node.status("http://shop.test"), await node.status("http://shop.test", *ANN)) == expected

    run(test)


def test_new_rules_apply_to_open_connections_and_if_no_process_starts(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask(connection: tuple[asyncio.StreamReader, asyncio.StreamWriter], headers: str = "") -> int:
        connection[1].write(f"GET / HTTP/1.1\r\nHost: shop.test\r\n{headers}\r\n".encode())
        head = await connection[0].readuntil(b"\r\n\r\n")
        await connection[0].readexactly(int(head.partition(b"content-length: ")[2].split()[0]))
        return int(head.split()[1])

    async def test(node: Node) -> None:
        await shop(node, {"tls": "off"})
        anonymous, ann = [await asyncio.open_connection("127.0.0.1", 80) for _ in range(2)]
        assert (await ask(anonymous), await ask(ann)) == (200, 200)
        await shop(node, {"tls": "off", "basic-auth": "secret:users"})
        assert (await ask(anonymous), await ask(ann, "Authorization: Basic YW5uOnNlY3JldA==\r\n")) == (401, 200)
        for _, writer in (anonymous, ann):
            writer.close()
        with monkeypatch.context() as patch:
            patch.setattr(supervisor.shutil, "which", lambda *_, **__: "/bin/false")
            assert "exited with status 1" in await node.apply(await labelled({"tls": "off", "allow": "192.0.2.1"}, 2))
            assert await node.status("http://shop.test", *ANN) == 503
        await eventually(lambda: not node.proxy.usage().error)
        assert await node.status("http://shop.test", *ANN) == 403

    run(test)


def test_route_with_allowed_subnets(run: Run) -> None:
    forged = ("-HX-Forwarded-For: 192.0.2.1", "-HX-Real-IP: 192.0.2.1")

    async def test(node: Node) -> None:
        options = {"allow": "127.0.0.7, 192.0.2.0/24, 2001:db8::/32"}
        await shop(node, options)
        assert await statuses(node, "/") == await statuses(node, "/", *forged) == {403}
        assert await statuses(node, "/", "--interface", "127.0.0.7") == {200}
        await shop(node, options, trusted_proxies=["127.0.0.1"])
        for clients, status in (("192.0.2.1", 200), ("2001:db8::1", 200), ("192.0.2.1, 198.51.100.1", 403), ("x", 403)):
            assert await statuses(node, "/", f"-HX-Forwarded-For: {clients}") == {status}

    run(test)


def test_a_protected_prefix_is_not_reached_through_the_route_above_it(run: Run) -> None:
    spellings = (
        *("/%61dmin", "/%2561dmin/", "/ADMIN/a", "/%41dmin", "/a/../admin", "/admin%2Fa", "/admin;a/b", "/admin\\a"),
        *("/%2e/admin", "/;a/admin", "/%2Fadmin", "/admin%00", "/admin%20", "/a/%2e%2e/admin", "/.;/admin"),
        *("/admin", "//admin/", "/./admin", "/admin?a", "/admin#a", "/" + "%2f" * 15000 + "admin"),
    )

    async def test(node: Node) -> None:
        await shop(node, {"route.admin.path": "/admin", "route.admin.basic-auth": "secret:users"})
        for target in spellings:
            assert await statuses(node, "/", "--request-target", target) <= {0, 400, 401}, target
        assert node.received == []
        for target in ("/", "/administrator", "/a/admin", "/a%2Fb?admin=/../", "/" + "a/" * 15000):
            assert await statuses(node, "/", "--request-target", target) == {200}, target
        assert await statuses(node, "/admin/a", *ANN) == {200}

    run(test)


def test_a_protected_prefix_is_not_reached_through_a_stripped_one(run: Run) -> None:
    admin = {"route.a.path": "/admin", "route.a.strip-prefix": "false", "route.a.basic-auth": "secret:users"}

    async def test(node: Node) -> None:
        await shop(node, {"path": "/app", "strip-prefix": "true"} | admin)
        for target in ("/app/admin", "/app//admin/a", "/app/%61dmin"):
            assert await statuses(node, "/", "--request-target", target) == {400}, target
        assert node.received == []
        assert await statuses(node, "/app/a/admin") == await statuses(node, "/admin/a", *ANN) == {200}
        longest = "/a" * 127
        await shop(node, {"path": "/new", "strip-prefix": "true"} | admin | {"route.a.path": longest})
        assert (await statuses(node, "/new/a"), await statuses(node, f"/new{longest}")) == ({200}, {400})

    run(test)


def test_a_protected_part_of_a_program_gets_the_paths_that_the_rest_gets(run: Run) -> None:
    admin = {"route.a.path": "/git/-/admin", "route.a.basic-auth": "secret:users"}

    async def test(node: Node) -> None:
        await shop(node, {"path": "/git, /g", "strip-prefix": "/git, /g"} | admin)
        assert await statuses(node, "/git/-/admin/users") == {401}
        assert await statuses(node, "/g/-/admin/users") == {400}
        assert ["x-forwarded-prefix", "/git"] in await received_headers(node, "/git/-/admin/users", *ANN)
        assert [line.split()[-1] for line in node.received] == ["/-/admin/users"]

    run(test)


def test_a_rolled_back_route_protects_the_tasks_that_still_serve(run: Run) -> None:
    async def test(node: Node) -> None:
        await node.apply(
            await labelled({}, 2, earlier={"route.a.path": "/admin", "route.a.basic-auth": "secret:users"})
        )
        assert await statuses(node, "/") == await statuses(node, "/admin/a", *ANN) == {200}
        assert (await statuses(node, "/admin/a"), await statuses(node, "/ADMIN")) == ({401}, {400})

    run(test)


def test_a_prefix_that_a_wildcard_protects_is_not_reached_through_an_exact_name(run: Run) -> None:
    labels = {"host": "*.shop.test", "tls": "off", "route.a.path": "/admin", "route.a.basic-auth": "secret:users"}

    async def test(node: Node) -> None:
        await node.apply(await labelled(labels | {"route.vip.host": "vip.shop.test"}, 2))
        assert await node.task_of("http://vip.shop.test/") == 2
        assert await node.task_of("http://other.shop.test/admin/a") == 401
        assert await node.task_of("http://vip.shop.test/admin/a") == 400

    run(test)


def test_route_with_forward_authentication(run: Run) -> None:
    asked: list[web.BaseRequest] = []

    async def authenticate(request: web.BaseRequest) -> web.Response:
        asked.append(request)
        match request.cookies.get("session"):
            case "good":
                return web.Response(headers=[("Remote-User", "ann"), ("X-Other", "1")], text="ok")
            case "stale":
                return web.Response(headers=[("Set-Cookie", "session=good; Path=/"), ("Set-Cookie", "part=a,%[src]")])
            case "crash":
                request.transport.abort()
            case "fail":
                return web.Response(status=500)
            case "large":
                return web.Response(status=403, text="x" * 100_000)
        headers = [("Location", "https://auth.test/?rd=a%20b"), ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")]
        return web.Response(status=302, headers=headers, text="log in")

    async def test(node: Node) -> None:
        public = {"route.public.path": "/public", "route.public.forward-auth": "off"}
        protected = await labelled({"forward-auth": "service:auth/verify?a=%20'b'", "header.X-A": "1"} | public, 2)
        good, forged = ("-b", "session=good"), ("-HRemote-User: eve", "-HRemote_User: eve", "-HRemote-Groups: eve")
        async with node.serving(5, authenticate):
            assert not await node.apply(protected)
            assert await statuses(node, "/", *good) == {503}
            assert not await node.apply(protected, await labelled({"allow": "192.0.2.1"}, 5, name="auth"))
            for request in REQUESTS:
                refusal = await node.curl(f"{URL}/a%2Fb?c", "-i", "-HX-Forwarded-Uri: /public", *request)
                for part in ("location: https://auth.test/?rd=a%20b", "a=1", "b=2", "x-a: 1", "log in 302"):
                    assert part in refusal
                names = ("Uri", "Host", "Proto", "For", "Method")
                told = [value for name in names for value in asked[-1].headers.getall(f"X-Forwarded-{name}")]
                assert told == ["/a%2Fb?c", "shop.test", "https", "127.0.0.1", "POST" if "-d" in request else "GET"]
                assert (asked[-1].method, asked[-1].raw_path) == ("GET", "/verify?a=%20'b'")
            for session, status in (("crash", 503), ("fail", 503), ("large", 403)):
                assert await statuses(node, "/", "-b", f"session={session}") == {status}
            assert node.received == []
            for request in REQUESTS:
                for path, expected in (("/", [["remote-user", "ann"]]), ("/public", [])):
                    headers = await received_headers(node, path, *good, *forged, *request)
                    assert [pair for pair in headers if pair[0].startswith(("remote", "x-other"))] == expected
            for request in REQUESTS:
                refreshed = await node.curl(URL, "-i", "-b", "session=stale", *request)
                assert "set-cookie: session=good; Path=/" in refreshed
                assert "set-cookie: part=a,%[src]" in refreshed
                assert "set-cookie" not in await node.curl(URL, "-i", *good, *request)
            (node.directory.parent / "upload").write_bytes(bytes(1_000_000))
            assert await node.curl(f"{URL}/size", *good, "-T", "upload") == "1000000 200"
            assert (await node.curl(f"{URL}/[1-200]", *good, "--parallel", "--no-progress-meter")).count(" 200") == 200
        assert await node.status(URL, *good) == 503

    run(test)


def test_headers_redirect_prefix_and_compression(run: Run) -> None:
    hsts, csp = "max-age=63072000; includeSubDomains", "default-src 'self' \"a\" 100% %[src] $HOME \\ # " + "x" * 3000

    async def test(node: Node) -> None:
        options = {
            "host": "shop.test, www.shop.test",
            "redirect": "shop.test",
            "compress": "true",
            "header.Strict-Transport-Security": hsts,
            "header.Content-Security-Policy": csp,
            "header.Server": "",
            "route.api.path": "/api, /api/v1.0",
            "route.api.strip-prefix": "true",
            "route.api.compress": "false",
        }
        await shop(node, options)
        for request in REQUESTS:
            head = await node.curl(f"{URL}/text?size=500000", "-D-", "-o/dev/null", *request)
            assert f"strict-transport-security: {hsts}\r\n" in head
            assert f"content-security-policy: {csp}\r\n" in head
            assert "server:" not in head
            assert "content-encoding" not in head
            assert head[-3:] == "200"
            assert f"location: {URL}/a?b\r\n" in (moved := await node.curl("https://www.shop.test/a?b", "-i", *request))
            assert hsts in moved
            assert moved[-3:] == "308"
            for path, compressed in (("/text?", True), ("/text?type=text/event-stream&", False), ("/api/text?", False)):
                output = await node.curl(f"{URL}{path}size=200000", "-i", "--compressed", *request)
                assert ("content-encoding: gzip" in output) == compressed
                assert output.count("z" * 1000) == 200
            for path, target, prefix in (
                ("/api", "/", "/api"),
                ("/api?a", "/?a", "/api"),
                ("/api/api/a%2Fb?c", "/api/a%2Fb?c", "/api"),
                ("/api/v1.0/a", "/a", "/api/v1.0"),
                ("/api/v1x0/a", "/v1x0/a", "/api"),
            ):
                assert ["x-forwarded-prefix", prefix] in await received_headers(node, path, *request)
                assert node.received[-1].split()[1] == target

    run(test)


def test_route_with_maintenance_page(run: Run) -> None:
    async def test(node: Node) -> None:
        await shop(node, {"maintenance": "true"})
        assert "Down for maintenance" in await node.curl(URL)
        assert (await statuses(node, "/"), node.received) == ({503}, [])
        for options, tasks in (({"maintenance": "true"}, (2,)), ({}, ())):
            routed = await labelled({"maintenance-page": "config:page"} | options, *tasks)
            await node.apply(replace(routed, http=replace(routed.http, expects_tasks=bool(tasks))))
            for request in REQUESTS:
                assert await node.curl(URL, *request) == "<p>back at 5, 100% %[src] 503"
        pid = node.pid
        await shop(node, {"maintenance-page": "config:page"})
        assert (await statuses(node, "/"), node.pid) == ({200}, pid)

    run(test)


def test_each_route_of_a_service_has_its_port_and_survives_a_crash(run: Run) -> None:
    async def console(request: web.BaseRequest) -> web.Response:
        return web.Response(text="console")

    async def test(node: Node) -> None:
        await shop(node, {})
        pid = node.pid
        async with node.serving(2, console, port=9001):
            await shop(node, {"route.console.host": "www.shop.test", "route.console.port": "9001"})
            assert (await node.curl("https://www.shop.test"), await node.task_of(f"{URL}/")) == ("console 200", 2)
            assert node.pid == pid
            await eventually(lambda: node.proxy.usage().services.get("shop") == (2, 0))
        await shop(node, {"basic-auth": "secret:users", "sticky": "true", "route.a.path": "/a"})
        assert "set-cookie: shoal_task_shopa=" in await node.curl(f"{URL}/a", "-i", *ANN)
        os.kill(pid := node.pid, signal.SIGKILL)
        await eventually(lambda: not Path(f"/proc/{pid}/fd/0").exists())
        assert (await node.status(URL), await node.status(URL, *ANN)) == (401, 200)

    run(test)


def test_limits_for_the_rate_and_the_body(run: Run, tmp_path: Path) -> None:
    async def upload(node: Node, url: str, *options: str) -> int:
        """The status. With HAProxy 2.6, a client that is still sending can miss it, so the log has to tell."""
        name = uuid.uuid4().hex
        if status := await node.status(url, "-T", "upload", "-A", name, *options):
            return status
        await eventually(lambda: any(entry.user_agent == name for entry in node.access_log.read(AccessQuery()).entries))
        return next(entry.status for entry in await logged(node, 1) if entry.user_agent == name)

    async def test(node: Node) -> None:
        await shop(node, {"body-limit": "1k", "route.slow.path": "/slow", "route.slow.rate-limit": "6/h"})
        assert await statuses(node, "/slow") == {200}
        assert [await node.status(f"{URL}/slow", *request) for request in REQUESTS] == [200, 200, 429, 429]
        assert "retry-after: 3600" in await node.curl(f"{URL}/slow", "-i", "-HX-Real-IP: 192.0.2.1")
        assert await node.status(f"{URL}/slow", "--interface", "127.0.0.7") == await node.status(URL) == 200
        for size, status in ((0, 200), (1024, 200), (1025, 413), (5_000_000, 413)):
            (tmp_path / "upload").write_bytes(bytes(size))
            methods = ("PUT", "GET") if size < 2000 else ("PUT",)
            for options in ((protocol, "-X", method) for protocol, *_ in REQUESTS[::2] for method in methods):
                node.received.clear()
                assert await upload(node, f"{URL}/size", *options) == status, (size, options)
                if size:
                    assert await upload(node, URL, "-HTransfer-Encoding: chunked", *options) == 411
                assert len(node.received) == (status == 200)
        assert await statuses(node, "/", "-X", "DELETE") == {200}
        host = {"headers": {"Host": "shop.test"}, "server_hostname": "shop.test"}
        async with node.session.ws_connect("https://127.0.0.1/websocket", **host) as websocket:
            await websocket.send_str("a" * 2000)
            assert await websocket.receive_str() == "A" * 2000

    run(test)


def test_a_policy_that_the_managers_would_refuse_serves_nothing(run: Run) -> None:
    invalid = (
        HttpPolicy(allow=("10.0.0.0/8 0.0.0.0/0",)),
        HttpPolicy(headers=(("a b", "c"),)),
        HttpPolicy(headers=(("a", "b\r\nc: d"),)),
        HttpPolicy(redirect="a.test\n"),
        HttpPolicy(forward_auth=ForwardAuth(service="a if FALSE", path="/")),
    )

    async def test(node: Node) -> None:
        services = [service(f"s{n}", f"s{n}.test", 2, policy=policy) for n, policy in enumerate(invalid)]
        assert not await node.apply(*services, service("valid", "valid.test", 3))
        assert {await node.task_of(f"http://s{n}.test/") for n in range(len(invalid))} == {503}
        assert await node.task_of("http://valid.test/") == 3

    run(test)


def test_chromium_logs_in_and_gets_a_compressed_page(run: Run, tmp_path: Path) -> None:
    async def authenticate(request: web.BaseRequest) -> web.Response:
        if request.cookies.get("session") == "good":
            return web.Response()
        back = f"{URL}{request.headers['X-Forwarded-Uri']}"
        return web.Response(status=302, headers={"Location": back, "Set-Cookie": "session=good; Secure"})

    async def test(node: Node) -> None:
        options = {"forward-auth": "service:auth/", "basic-auth": "secret:users", "compress": "true"}
        async with node.serving(5, authenticate):
            await node.apply(await labelled(options, 2), await labelled({}, 5, name="auth"))
            assert "z" * 5000 in await node.chromium("https://ann:secret@shop.test/text?size=5000")

        def list_statuses() -> list[int]:
            """The browser also sends requests of its own."""
            return [entry.status for entry in node.access_log.read(AccessQuery()).entries if entry.path == "/text"]

        await eventually(lambda: len(list_statuses()) >= 3)
        assert sorted(list_statuses()) == [200, 302, 401]

    run(test)
