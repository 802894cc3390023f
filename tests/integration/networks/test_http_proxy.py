"""The node's HTTP proxy with the HAProxy of Debian 12 and of Debian 13, in a network namespace of its own."""

import asyncio
import contextlib
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from msgspec.structs import replace

from api.rules.labels.httplabels import HEALTH_PATH
from api.types.httpproxy import HttpPolicy
from base.supervise import run_alongside
from base.unprivileged import User
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS
from manager.httpproxy import x509
from tests.support.proxynode import CA, Node, Run, certificate, runner, service
from tests.support.waiting import eventually
from worker.engine.networks.httpproxy import config, floating, runtimeapi, supervisor
from worker.engine.networks.httpproxy.supervisor import HttpProxy

pytestmark = pytest.mark.root


@pytest.fixture(params=[HTTP_TOOLS, NEWER_HTTP_TOOLS], ids=["debian12", "debian13"])
def run(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    return runner(request.param, tmp_path, monkeypatch)


def test_routing_by_host_and_path(run: Run) -> None:
    async def test(node: Node) -> None:
        services = [
            service("shop", "shop.test", 2),
            service("api", "shop.test", 3, paths=["/api/", "/v1/x/"]),
            service("any", "*.shop.test", 4),
            service("empty", "empty.test"),
            service("injected", "a.test b0|x\nshutdown frontend web", 4),
        ]
        expected = {
            "shop.test/": 2,
            "SHOP.test.:80/?a=/api": 2,
            "shop.test/apiary": 2,
            "shop.test/api": 3,
            "shop.test/api/users?id=1": 3,
            "shop.test/v1/x": 3,
            "eu.shop.test/api": 4,
            "a.b.shop.test/": 404,
            "shop.test.other/": 404,
            "a.test/": 404,
            "empty.test/": 503,
        }
        for first in ([services[3]], services):  # once by the runtime API, once by the files
            assert not await node.apply(*first)
            pid = node.pid
            assert not await node.apply(*services)
            assert {url: await node.task_of(f"http://{url}") for url in expected} == expected
            assert await node.task_of("http://shop.test/", Host="shop.test/api") in (400, 404)
            assert not await node.apply(services[0])
            assert await node.task_of("http://shop.test/api") == 2
            assert node.pid == pid
            await node.proxy.apply(None)

    run(test)


def test_forwarded_headers_are_kept_only_from_trusted_proxies(run: Run) -> None:
    sent = {"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https", "X_Real_IP": "x", "Forwarded": "for=x"}

    async def received(node: Node) -> list[tuple[str, str]]:
        async with node.request("http://shop.test/", **sent) as response:
            return sorted((name, value) for name, value in (await response.json())["headers"] if name[0] in "xf")

    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2), trusted_proxies=["192.0.2.0/24", "2001:db8::/32"])
        assert await received(node) == [
            ("x-forwarded-for", "127.0.0.1"),
            ("x-forwarded-host", "shop.test"),
            ("x-forwarded-port", "80"),
            ("x-forwarded-proto", "http"),
            ("x-real-ip", "127.0.0.1"),
        ]
        previous = node.pid
        await node.apply(service("shop", "shop.test", 2), trusted_proxies=["127.0.0.0/8"])
        assert node.pid != previous
        await node.proxy.close()
        await eventually(lambda: not Path(f"/proc/{previous}/fd/0").exists())
        node.proxy = HttpProxy(node.directory)
        assert {("x-forwarded-for", "192.0.2.1, 127.0.0.1"), ("x-forwarded-proto", "https")} <= set(
            await received(node)
        )

    run(test)


def test_certificates_change_without_a_new_process(run: Run) -> None:
    async def served(host: str) -> str:
        context = ssl.create_default_context(cadata=CA.decode())
        context.set_alpn_protocols(["h2"])
        _, writer = await asyncio.open_connection("::1", 443, ssl=context, server_hostname=host)
        tls = writer.get_extra_info("ssl_object")
        assert tls.selected_alpn_protocol() == "h2"
        pem = ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True))
        writer.transport.abort()
        return pem

    async def test(node: Node) -> None:
        assert not await node.apply(service("shop", "shop.test", 2, certificates=[], acme_thumbprint="thumb-print"))
        pid = node.pid
        async with node.request("http://shop.test/.well-known/acme-challenge/a_Token") as response:
            assert await response.text() == "a_Token.thumb-print"
        assert await node.task_of("http://shop.test/.well-known/acme-challenge/<b>") == 404
        async with node.request("http://shop.test/a?b=c") as response:
            assert (response.status, response.headers["Location"]) == (308, "https://shop.test/a?b=c")
        wildcard = service("any", "*.shop.test", 3, certificates=[certificate("*.shop.test")])
        for _ in range(3):
            current = certificate("shop.test")
            assert not await node.apply(service("shop", "shop.test", 2, certificates=[current]), wildcard)
            assert await served("shop.test") in current.pem.decode()
        assert await node.task_of("https://eu.shop.test/") == 3
        with pytest.raises(ssl.SSLError):
            await served("other.test")
        broken = replace(certificate("shop.test"), pem=CA + x509.new_key())
        assert "shop.test" in await node.apply(service("shop", "shop.test", 2, certificates=[broken]), wildcard)
        assert await node.task_of("https://eu.shop.test/") == 3
        assert node.pid == pid
        assert len(list((node.directory / config.CERTIFICATE_DIRECTORY).iterdir())) == 1

    run(test)


def test_backends_follow_the_tasks(run: Run) -> None:
    async def tasks(node: Node) -> set[int]:
        return {await node.task_of("http://shop.test/", "POST") for _ in range(6)}

    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2))
        async with node.request("http://shop.test/stream") as stream:
            assert await stream.content.readline() == b"first\n"
            await node.apply(service("shop", "shop.test", 3, 4, idle=(2,)))
            assert await tasks(node) == {3, 4}
            await node.apply(service("shop", "shop.test", 3, 5))  # nothing listens at task 5
            assert await tasks(node) == {3}
            node.release.set()
            assert await stream.read() == b"last\n"
        assert await node.task_of("http://shop.test/fail") == 500
        await eventually(lambda: node.proxy.usage().services == {"shop": (14, 1)})
        await node.apply(service("shop", "shop.test", 2))
        assert await tasks(node) == {2}

    run(test)


def test_connections_to_a_new_task_are_reused(run: Run) -> None:
    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test"))
        await node.apply(service("shop", "shop.test", 2))
        async with aiohttp.ClientSession(headers={"Host": "shop.test"}) as session:
            for method in ("GET", "POST") * 20:
                async with session.request(method, "http://127.0.0.1/") as response:
                    assert (await response.json())["task"] == 2
        assert len(node.peers) < 10  # the proxy closes a connection that is idle for a moment

    run(test)


def test_no_post_is_sent_on_an_idle_connection_to_a_task_that_may_be_frozen(run: Run) -> None:
    async def test(node: Node) -> None:
        shop = service("shop", "shop.test", 2)
        await node.apply(service("shop", "shop.test"))
        await node.apply(replace(shop, tasks=[replace(task, has_data=True) for task in shop.tasks]))
        async with aiohttp.ClientSession(headers={"Host": "shop.test"}) as session:
            for method in ("GET", "POST", "POST") * 10:
                earlier = len(node.peers)
                async with session.request(method, "http://127.0.0.1/") as response:
                    assert (await response.json())["task"] == 2
                assert method == "GET" or len(node.peers) > earlier

    run(test)


def test_sticky_sessions_last_while_their_task_serves(run: Run) -> None:
    async def visit(node: Node, cookie: str) -> tuple[int, str]:
        async with node.request("http://shop.test/app", Cookie=f"a=b; {cookie}; shoal_task=00") as response:
            return (await response.json())["task"], response.headers.get("Set-Cookie", "")

    async def test(node: Node) -> None:
        await node.apply(service("other", "other.test", 4))
        await node.apply(service("shop", "shop.test", 2, 3, sticky=True, paths=["/app/"]))
        task, header = await visit(node, "c=d")
        cookie, _, attributes = header.partition("; ")
        assert attributes == "Path=/app; HttpOnly; SameSite=Lax"
        assert {await visit(node, cookie) for _ in range(5)} == {(task, "")}
        await node.apply(service("shop", "shop.test", 5 - task, idle=(task,), sticky=True, paths=["/app/"]))
        moved, header = await visit(node, cookie)
        assert moved == 5 - task
        assert header.startswith("shoal_task=")

    run(test)


def test_a_new_process_drops_no_connection(run: Run) -> None:
    async def post(connection: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> int:
        reader, writer = connection
        writer.write(b"POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 0\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        return json.loads(await reader.readuntil(b"}"))["task"]

    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2))
        pid, idle = node.pid, await asyncio.open_connection("127.0.0.1", 80)
        later = await asyncio.open_connection("127.0.0.1", 80)
        assert (await post(idle), await post(later)) == (2, 2)
        async with node.session.ws_connect("http://127.0.0.1/websocket", headers={"Host": "shop.test"}) as websocket:
            many = [service(f"s{n}", f"s{n}.test", 4) for n in range(config.SPARE_BACKENDS + 1)]
            assert not await node.apply(service("shop", "shop.test", 2), *many)
            assert node.pid != pid
            await node.apply(service("shop", "shop.test", 3, idle=(2,)), *many)
            assert await post(idle) == 3
            await node.proxy.close()  # tells the old process to finish
            assert await post(later) == 3
            node.proxy = HttpProxy(node.directory)
            await websocket.send_str("open")
            assert await websocket.receive_str() == "OPEN"
        idle[1].close()
        later[1].close()
        assert await node.task_of(f"http://s{config.SPARE_BACKENDS}.test/") == 4

    run(test)


def test_a_shutdown_refuses_new_connections_and_waits_for_open_requests(run: Run) -> None:
    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2))
        pid = node.pid
        async with asyncio.TaskGroup() as tasks, node.request("http://shop.test/stream") as stream:
            assert await stream.content.readline() == b"first\n"
            draining = tasks.create_task(node.proxy.drain())
            await eventually(lambda: not accepts())
            assert not draining.done()
            node.release.set()
            assert await stream.read() == b"last\n"
        assert not Path(f"/proc/{pid}/fd/0").exists()
        await node.apply(service("shop", "shop.test", 3))
        assert not accepts()

    def accepts() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", 80)) == 0

    run(test)


def test_the_proxy_outlives_the_daemon_and_is_restarted(run: Run) -> None:
    async def test(node: Node) -> None:
        shop = service("shop", "shop.test", 2, certificates=[certificate("shop.test")])
        await node.apply(shop, service("gone", "gone.test", 3))
        pid = node.pid
        await node.proxy.close()
        assert await node.task_of("https://shop.test/") == 2
        status = Path(f"/proc/{pid}/status").read_text()
        assert f"Uid:\t{User.HTTP_PROXY}\t{User.HTTP_PROXY}" in status
        assert "CapPrm:\t0000000000000000" in status
        assert set(os.listdir(f"/proc/{pid}/root")) == {
            config.LOG_SOCKET,
            config.ONCE_SOCKET,
            *(f"{name}.sock" for name in ("first", "second", "waited", "retried", "stripped")),
        }
        node.proxy = HttpProxy(node.directory)
        assert not await node.apply(replace(shop.without_keys, tasks=service("", "", 4).tasks))
        assert (node.pid, await node.task_of("https://shop.test/"), await node.task_of("http://gone.test/")) == (
            pid,
            4,
            404,
        )
        os.kill(pid, signal.SIGKILL)
        await eventually(lambda: not Path(f"/proc/{pid}/fd/0").exists())
        assert await node.task_of("https://shop.test/") == 4
        await node.proxy.apply(None)
        assert not node.directory.exists()
        socket.create_server(("0.0.0.0", 443)).close()

    run(test)


def test_a_taken_port_is_reported_and_retried(run: Run) -> None:
    async def test(node: Node) -> None:
        shop = service("shop", "shop.test", 2, certificates=[certificate("shop.test")])
        await node.apply(shop)
        with socket.create_server(("0.0.0.0", 8443)):
            assert "cannot listen on port 8443: address already in use" in await node.apply(shop, https_port=8443)
            assert await node.task_of("https://shop.test/") == 2
            assert node.proxy.listening_ports == {80, 443}  # the host's firewall is opened for these
        await eventually(lambda: not node.proxy.usage().error)
        assert node.proxy.listening_ports == {80, 8443}
        assert await node.task_of("https://shop.test:8443/") == 2
        socket.create_server(("0.0.0.0", 443)).close()

    run(test)


def test_a_node_without_its_keys_leaves_the_https_port_closed(run: Run, caplog: pytest.LogCaptureFixture) -> None:
    health = "http://192.0.2.1/.well-known/shoal/health"

    async def test(node: Node) -> None:
        shop = service("shop", "shop.test", 2, certificates=[certificate("shop.test")])
        assert not await node.apply(shop.without_keys, service("plain", "plain.test", 3))
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("127.0.0.1", 443)
        assert (await node.task_of("http://plain.test/"), await node.status(health)) == (3, 503)
        assert node.proxy.listening_ports == {80}
        assert not await node.apply(shop)
        assert (await node.task_of("https://shop.test/"), await node.status(health)) == (2, 200)
        assert "replacing the HTTP proxy" not in caplog.text

    run(test)


def test_a_departing_node_fails_its_health_path_and_serves_until_the_load_balancer_has_noticed(run, monkeypatch):
    health = "http://192.0.2.1/.well-known/shoal/health"
    monkeypatch.setattr(supervisor, "NOTICE_S", 100)
    monkeypatch.setattr(supervisor, "SWITCH_S", 0)

    async def test(node: Node) -> None:
        def has_failing_configuration():
            return "status 503 if health\n" in (node.directory / config.CONFIG).read_text()

        shop = service("shop", "shop.test", 2)
        assert not await node.apply(shop)
        await node.proxy.announce_departure()  # nobody checks, so nothing changes
        assert await node.status(health) == 200

        async with run_alongside(node.proxy.announce_departure()) as departure:
            await eventually(has_failing_configuration)
            await node.apply(shop)  # returns when the old process accepts no more connections
            for _ in range(supervisor.FAILED_CHECKS):
                assert await node.task_of("http://shop.test/") == 2
                assert not departure.done()
                assert await node.status(health) == 503
            await eventually(departure.done)

        await node.proxy.apply(None)  # it has left, and joins again
        assert not await node.apply(shop)
        assert await node.status(health) == 200

        async with run_alongside(node.proxy.announce_departure()):
            await eventually(has_failing_configuration)
        assert not await node.apply(shop)  # the departure was cancelled
        assert await node.status(health) == 200

    run(test)


@pytest.mark.parametrize("address", ["127.0.0.9", "fd00::9"])
def test_a_floating_address_has_no_connections_when_the_health_path_fails(run, monkeypatch, address):
    health = f"http://192.0.2.1/.well-known/shoal/health?floating={address}"
    monkeypatch.setattr(supervisor, "NOTICE_S", 600)
    monkeypatch.setattr(supervisor, "SWITCH_S", 0)
    monkeypatch.setattr(floating, "FINISH_S", 600)

    async def test(node: Node) -> None:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
        assert not await node.apply(service("shop", "shop.test", 2))
        assert await node.status(health) == 200
        assert await node.status(health.replace(address, "no-address")) == 200
        await node.proxy._replace_process()  # the new process has seen no check
        reader, writer = await asyncio.open_connection(address, 80)
        writer.write(b"GET /stream HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n")
        await reader.readuntil(b"first")

        before = node.pid
        async with run_alongside(node.proxy.announce_departure()) as departure:
            await eventually(lambda: node.has_replaced(before))
            async with run_alongside(asyncio.open_connection(address, 80)) as held:
                assert await node.task_of("http://shop.test/") == 2  # the node's own address
                assert await node.status(health) == 200
                assert not held.done()

                node.release.set()
                assert b"last" in await reader.read()
                writer.close()
                while not departure.done():
                    await node.status(health)
                assert await node.status(health) == 503
                await eventually(held.done)  # the address is still here
                held.result()[1].close()

    run(test)


def test_a_trusted_proxy_names_the_client_and_its_protocol(run: Run) -> None:
    async def real_ip(node: Node, method: str, forwarded_for: str) -> list[str]:
        sent = {"X-Forwarded-For": forwarded_for, "X-Forwarded-Proto": "https", "X-Real-IP": "x", "X_Real_IP": "x"}
        async with node.request("http://shop.test/", method, **sent) as response:
            return [value for name, value in (await response.json())["headers"] if "real" in name]

    async def test(node: Node) -> None:
        shop = service("shop", "shop.test", 2, certificates=[])
        await node.apply(shop, trusted_proxies=["127.0.0.0/8", "10.0.0.0/8"])
        assert await node.task_of("http://shop.test/") == 308
        for method in ("GET", "POST"):
            assert await real_ip(node, method, "198.51.100.9, 192.0.2.1") == ["192.0.2.1"]
            assert await real_ip(node, method, "198.51.100.9, 2001:db8::1, 10.0.0.2, 10.0.0.1") == ["2001:db8::1"]
            assert await real_ip(node, method, "10.0.0.1") == ["10.0.0.1"]
            assert await real_ip(node, method, "192.0.2.1, [2001:db8::1]:4711, 10.0.0.1") == ["2001:db8::1"]
            assert await real_ip(node, method, "192.0.2.1, 192.0.2.2:4711") == ["192.0.2.2"]
            for entries in ("unknown", "192.0.2.1, unknown", "192.0.2.1, [x], 10.0.0.1"):
                assert await real_ip(node, method, entries) == ["0.0.0.0"]
        await node.proxy.apply(None)
        await node.apply(shop)
        assert await node.task_of("http://shop.test/", **{"X-Forwarded-Proto": "https"}) == 308

    run(test)


def test_a_sticky_session_covers_all_prefixes_of_its_service(run: Run) -> None:
    async def test(node: Node) -> None:
        await node.apply(
            service("app", "shop.test", 2, 3, sticky=True, paths=["/app/", "/socket.io/"]),
            service("rest", "shop.test", 3, 4, sticky=True),
        )
        tasks: dict[str, set[int]] = {"app": set(), "rest": set()}
        for options in [(), ("-d", "a")] * 2:
            for name, path in (("app", "app"), ("rest", "x"), ("app", "socket.io/a")):
                output = await node.curl(f"http://shop.test/{path}", "-b", "jar", "-c", "jar", *options)
                tasks[name].add(json.loads(output.removesuffix("200"))["task"])
        assert [len(task) for task in tasks.values()] == [1, 1]

    run(test)


def test_a_route_moves_to_the_higher_priority_once_that_service_has_a_task(run: Run) -> None:
    async def test(node: Node) -> None:
        blue, answers = service("blue", "shop.test", 2), list[int]()

        async def client(method: str) -> None:
            while True:
                answers.append(await node.task_of("http://shop.test/", method))

        await node.apply(blue, service("green", "shop.test", idle=(3,), priority=1))
        assert await node.task_of("http://shop.test/") == 2
        pid = node.pid
        async with run_alongside(client("GET")), run_alongside(client("POST")):
            for priority, task in [(1, 3), (-1, 2)] * 5:
                await node.apply(blue, service("green", "shop.test", 3, priority=priority))
                assert await node.task_of("http://shop.test/") == task
        assert (set(answers), node.pid) == ({2, 3}, pid)

    run(test)


def test_the_requests_of_each_route_are_counted_by_what_becomes_of_them(run: Run) -> None:
    async def test(node: Node) -> None:
        async def hang(request):
            await node.release.wait()
            return web.Response()

        def counts(field: str) -> dict[str, int]:
            values = {route.service_id: getattr(route, field) for route in node.proxy.usage().routes}
            return {
                name: value if isinstance(value, int) else sum(value.values())
                for name, value in values.items()
                if value
            }

        hung = [service(name, f"{name}.test", 5) for name in ("get", "post", "upload", "gone")]
        hung.append(service("gone2", "gone2.test", 5, certificates=[certificate("gone2.test")]))
        closed = service("closed", "closed.test", 2, policy=HttpPolicy(maintenance=True))
        await node.apply(service("shop", "shop.test", 2), closed, *hung, access_log=False)
        urls = ("shop.test/crash", "shop.test/", "shop.test/fail", "closed.test/")
        assert [await node.status(f"http://{url}", "-d", "x") for url in urls] == [502, 200, 500, 503]
        async with (
            node.serving(5, hang),
            node.request("http://shop.test/stream"),
            node.session.ws_connect("http://127.0.0.1/websocket", headers={"Host": "shop.test"}),
            asyncio.TaskGroup() as clients,
        ):
            _, upload = await asyncio.open_connection("127.0.0.1", 80)
            upload.write(b"POST / HTTP/1.1\r\nHost: upload.test\r\nContent-Length: 9\r\n\r\nx")
            clients.create_task(node.curl("http://get.test/"))
            clients.create_task(node.curl("http://post.test/", "-d", "x"))
            http2 = await asyncio.create_subprocess_exec(
                *("curl", "-qsk", "--connect-to", "::127.0.0.1:", "https://gone2.test/"), env={"PATH": os.defpath}
            )
            _, http1 = await asyncio.open_connection("::1", 80)
            http1.write(b"GET / HTTP/1.1\r\nHost: gone.test\r\n\r\n")
            await eventually(lambda: counts("waiting") == {"get": 1, "post": 1, "gone": 1, "gone2": 1})
            assert (counts("answered"), counts("errors"), counts("abandoned")) == ({"shop": 3}, {"shop": 2}, {})
            http1.close()
            http2.kill()
            await http2.wait()
            await eventually(lambda: counts("abandoned") == {"gone": 1, "gone2": 1})
            upload.close()
            node.release.set()
            await eventually(lambda: counts("slow") == {"get": 1, "post": 1})
            assert (counts("waiting"), counts("abandoned")) == ({}, {"gone": 1, "gone2": 1})

    run(test)


def test_a_page_that_stalls_after_its_headers_waits_and_a_stream_does_not(run: Run) -> None:
    length = {"Content-Length": str(1 << 30)}
    headers = {
        "length": length,
        "html": {"Content-Type": "text/HTML; charset=utf-8"},
        "post": length,
        "gone": length,
        "sized-html": length | {"Content-Type": "text/html"},
        "error": length,
        "events": {"Content-Type": "text/event-stream"},
        "sized-events": length | {"Content-Type": "text/event-stream"},
        "feed": {"Content-Type": "application/json"},
        "download": length,
        "unread": length,
    }

    async def test(node: Node) -> None:
        async def respond(request):
            name = request.host.removesuffix(".test")
            response = web.StreamResponse(status=500 if name == "error" else 200, headers=headers[name])
            await response.prepare(request)
            await response.write(b"x")
            with contextlib.suppress(ConnectionError):
                while name in ("download", "unread") and not node.release.is_set():
                    await response.write(b"x" * (1 << 22 if name == "unread" else 1))
                    await asyncio.sleep(0.1)
            await node.release.wait()
            return response

        def count(field: str) -> dict[str, int]:
            """Of the waits of at least 4 s, which a pause of the test's own task does not reach."""
            waits = {route.service_id: getattr(route, field) for route in node.proxy.usage().routes}
            return {name: sum(steps.values()) for name, steps in waits.items() if max(steps, default=0) >= 4}

        await node.apply(service("shop", "shop.test", 2), *(service(name, f"{name}.test", 5) for name in headers))
        async with (
            node.serving(5, respond),
            node.session.ws_connect("http://127.0.0.1/websocket", headers={"Host": "shop.test"}),
        ):
            clients = {}
            for name in headers:
                reader, clients[name] = await asyncio.open_connection("127.0.0.1", 80)
                method = "POST" if name == "post" else "GET"
                clients[name].write(f"{method} / HTTP/1.1\r\nHost: {name}.test\r\nContent-Length: 0\r\n\r\n".encode())
                await reader.readuntil(b"\r\n\r\n")
            await eventually(lambda: count("waiting").keys() >= {"length", "html", "sized-html", "post", "gone"})
            clients["gone"].close()
            await eventually(lambda: count("abandoned") == {"gone": 1})
            assert count("waiting") == {"length": 1, "html": 1, "sized-html": 1, "post": 1}
            node.release.set()
            await eventually(lambda: "html" in count("slow"))
            assert "html" not in count("waiting")
            for client in clients.values():
                client.transport.abort()

    run(test)


@pytest.mark.parametrize(("compress", "nice"), [(False, 0), (True, 1)])
def test_a_page_with_a_length_keeps_its_priority_unless_it_is_compressed(run: Run, compress: bool, nice: int) -> None:
    async def test(node: Node) -> None:
        async def respond(request):
            response = web.StreamResponse(headers={"Content-Length": "1000000", "Content-Type": "text/html"})
            await response.prepare(request)
            await response.write(b"x")
            await node.release.wait()
            return response

        await node.apply(service("shop", "shop.test", 5, policy=HttpPolicy(compress=compress)))
        async with node.serving(5, respond), node.request("http://shop.test/") as response:
            try:
                assert ("Content-Encoding" in response.headers) == compress
                await eventually(lambda: any(route.waiting for route in node.proxy.usage().routes))
                with contextlib.closing(await runtimeapi.RuntimeApi.connect(node.directory, node.pid)) as api:
                    (stream,), _ = await api.streams()
                    assert f" nice={nice} " in await api.request(f"show sess {stream.address}")
                    assert await api.is_page(stream)
            finally:
                node.release.set()

    run(test)


def test_a_list_of_open_requests_that_times_out_ends_no_request(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def time_out(api):
        api.close()
        raise TimeoutError

    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2))
        pid = node.pid
        monkeypatch.setattr(runtimeapi.RuntimeApi, "streams", time_out)
        async with node.request("http://shop.test/stream"):
            await eventually(lambda: [route.answered for route in node.proxy.usage().routes] == [1])
            await node.apply(service("shop", "shop.test", 3))
            assert node.pid == pid
            node.release.set()

    run(test)


def test_tasks_that_refuse_connections_are_reported(run: Run) -> None:
    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 5), service("other", "other.test", 2))
        assert (await node.task_of("http://other.test/fail"), await node.task_of("http://shop.test/")) == (500, 503)
        await eventually(lambda: node.proxy.usage().unreachable == ["shop"])
        await node.apply(service("shop", "shop.test", idle=(5,)))
        await node.apply(service("shop", "shop.test", 6))
        await node.proxy._reconcile(check=True)
        await node.proxy._probe_unreachable()
        assert node.proxy.usage().unreachable == ["shop"], "nothing listens at the new task either"
        await node.apply(service("shop", "shop.test", 2))
        await eventually(lambda: not node.proxy.usage().unreachable)

    run(test)


@pytest.mark.parametrize(
    ("output", "message"),
    [
        ("HAProxy version 2.4.24-0ubuntu0.22.04.2 2023/10/31", "is HAProxy 2.4, and Shoal needs 2.6 or later"),
        ("HAProxy version 3.0.11 Feature list : +LINUX_SPLICE -LUA +OPENSSL", "was built without Lua"),
    ],
)
def test_an_unsuitable_haproxy_is_reported(run: Run, tmp_path: Path, monkeypatch, output, message) -> None:
    (tmp_path / "haproxy").write_text(f"#!/bin/sh\necho {output}\n")
    (tmp_path / "haproxy").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    async def test(node: Node) -> None:
        assert message in await node.apply(service("shop", "shop.test", 2))

    run(test)


@pytest.mark.parametrize(("round_robin", "expected"), [(False, {3}), (True, {2, 3})])
def test_a_task_with_open_requests_gets_no_more_unless_shares_are_equal(run: Run, round_robin, expected) -> None:
    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2, round_robin=round_robin))
        async with node.request("http://shop.test/stream"), node.request("http://shop.test/stream"):
            await node.apply(service("shop", "shop.test", 2, 3, round_robin=round_robin))
            assert {await node.task_of("http://shop.test/") for _ in range(6)} == expected
            node.release.set()

    run(test)


def test_a_proxy_that_gets_no_cpu_is_not_replaced(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    verdicts = []

    def is_starvation(silence):
        """The process is stopped, which takes the place of a busy host. It continues after three timeouts."""
        verdicts.append(silence)
        if len(verdicts) == 3:
            os.kill(silence._pid, signal.SIGCONT)
        return True

    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test", 2))
        pid = node.pid
        monkeypatch.setattr(runtimeapi, "RESPONSE_S", 0.2)
        monkeypatch.setattr(runtimeapi.Silence, "is_starvation", is_starvation)
        os.kill(pid, signal.SIGSTOP)
        await node.apply(service("shop", "shop.test", 3))
        assert (node.pid, await node.task_of("http://shop.test/")) == (pid, 3)
        assert len(verdicts) >= 3

    run(test)


def test_a_cut_off_node_fails_the_strict_check_and_without_a_task_also_the_plain_one(run: Run) -> None:
    async def test(node: Node) -> None:
        shop, pids = service("shop", "shop.test", 2), set()
        elsewhere = replace(shop, tasks=[replace(task, node="192.0.2.2") for task in shop.tasks])
        for routed, is_cut_off, expected in [
            (shop, True, [200, 503]),
            (elsewhere, True, [503, 503]),
            (elsewhere, False, [200, 200]),
        ]:
            await node.apply(routed, is_cut_off=is_cut_off)
            assert [await node.status(f"http://any.test{HEALTH_PATH}{query}") for query in ("", "?strict")] == expected
            assert await node.task_of("http://shop.test/") == 2
            pids.add(node.pid)
        assert len(pids) == 1

    run(test)


def test_only_the_named_load_balancers_state_the_client_by_the_proxy_protocol(run: Run) -> None:
    def version_1(client: str) -> bytes:
        return f"PROXY TCP4 {client} 192.0.2.200 40000 80\r\n".encode()

    start = b"\r\n\r\n\0\r\nQUIT\n"
    version_2 = start + b"\x21\x11\0\x0c" + bytes([192, 0, 2, 7, 192, 0, 2, 200, 156, 64, 0, 80])
    health_check = start + b"\x20\0\0\0"

    async def send(source: str, header: bytes, request: str = "GET /") -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", 80, local_addr=(source, 0))
        writer.write(header + f"{request} HTTP/1.0\r\nHost: shop.test\r\nX-Real-IP: 192.0.2.9\r\n\r\n".encode())
        try:
            return await reader.read()
        except ConnectionResetError:
            return b""
        finally:
            writer.close()

    async def test(node: Node) -> None:
        shop = service("shop", "shop.test", 2, policy=HttpPolicy(allow=("192.0.2.0/24",)))
        secure = service("secure", "secure.test", 3, certificates=[certificate("secure.test")])
        assert not await node.apply(shop, secure, proxy_protocol=["127.0.0.1/32", "2001:db8::/32"])
        for header, request in ((version_1("192.0.2.7"), "GET /"), (version_2, "DELETE /")):
            assert b'["x-real-ip", "192.0.2.7"]' in await send("127.0.0.1", header, request)
        assert b" 403 " in await send("127.0.0.1", version_1("198.51.100.1"))
        assert b" 200 " in await send("127.0.0.1", health_check, f"GET {HEALTH_PATH}")
        assert await send("127.0.0.1", b"") == b""
        assert await node.status("https://secure.test/", "--haproxy-protocol") == 200
        assert b" 400 " in await send("127.0.0.9", version_1("192.0.2.7"))
        assert b" 403 " in await send("127.0.0.9", b"")

        # A client that waits for its response has not left, although the kernel knows it by another address.
        async def slow(request: web.BaseRequest) -> web.Response:
            arrived.set()
            await node.release.wait()
            return web.Response()

        arrived = asyncio.Event()
        async with node.serving(5, slow), asyncio.TaskGroup() as group:
            await node.apply(service("shop", "shop.test", 5), proxy_protocol=["127.0.0.1/32"])
            group.create_task(send("127.0.0.1", version_2))
            await arrived.wait()
            with contextlib.closing(await runtimeapi.RuntimeApi.connect(node.directory, node.pid)) as api:
                streams, _ = await api.streams()
            node.release.set()
        assert [stream.client.partition(":")[0] for stream in streams if stream.backend == "b0"] == ["127.0.0.1"]

    run(test)


def test_an_updated_library_replaces_the_proxy_once(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    original, library = next(Path("/usr/lib").glob("*/libbz2.so.1")), tmp_path / "library.so"
    shutil.copy(original, library)
    (tmp_path / "haproxy").write_text(f'#!/bin/sh\nLD_PRELOAD={library} exec {shutil.which("haproxy")} "$@"\n')
    (tmp_path / "haproxy").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(supervisor, "CODE_CHECK_S", 0)

    async def test(node: Node) -> None:
        async def is_replaced() -> bool:
            assert await node.task_of("http://shop.test/") == 2
            return node.has_replaced(old)

        shop = service("shop", "shop.test", 2)
        await node.apply(shop)
        old = node.pid
        library.unlink()
        shutil.copy(original, library)
        await eventually(is_replaced)
        new = node.pid
        assert not await node.apply(shop)
        assert node.pid == new

    run(test)
