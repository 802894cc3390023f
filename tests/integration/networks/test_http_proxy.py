"""The node's HTTP proxy with the HAProxy of Debian 12 and of Debian 13, in a network namespace of its own."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from msgspec.structs import replace

from api.types.dataplane import OverlayService, OverlayTask
from api.types.httpproxy import HostCertificate, HttpBackend, HttpListeners, HttpRoute
from base.unprivileged import User
from lab.paths import HTTP_TOOLS, NEWER_HTTP_TOOLS
from manager.httpproxy import x509
from worker.engine.networks.httpproxy import config, supervisor
from worker.engine.networks.httpproxy.supervisor import Assignment, HttpProxy
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root
CA, CA_KEY = x509.new_ca("test", time.time_ns())
PORT = 8000
GRPC = """
import grpc, sys
from concurrent.futures import ThreadPoolExecutor
echo = grpc.stream_stream_rpc_method_handler(lambda requests, _: (each.upper() for each in requests))
server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("test", {"Echo": echo})])
server.add_insecure_port("127.0.0.9:8000")
server.start()
options = [("grpc.ssl_target_name_override", "grpc.test"), ("grpc.default_authority", "grpc.test")]
with grpc.secure_channel("127.0.0.1:443", grpc.ssl_channel_credentials(sys.argv[1].encode()), options) as channel:
    print(list(channel.stream_stream("/test/Echo")(iter([b"a", b"b"]), timeout=30)))
"""


def certificate(host: str) -> HostCertificate:
    pem = x509.issue(host, CA, CA_KEY, time.time_ns()).pem
    return HostCertificate(host=host, id=os.urandom(8).hex(), pem=pem)


def service(name: str, host: str, *tasks: int, idle: tuple[int, ...] = (), **route: Any) -> OverlayService:
    """Task N listens at 127.0.0.N. Without certificates, the route is for plain HTTP."""
    defaults = {"paths": ["/"], "backend": HttpBackend(port=PORT), "tls": "certificates" in route}
    return OverlayService(
        network_id="ingress",
        id=name,
        name=name,
        tasks=[
            OverlayTask(id=f"task{n}", name="", address=f"127.0.0.{n}", node="", serving=n in tasks)
            for n in (*tasks, *idle)
        ],
        http=HttpRoute(hosts=[host], **defaults | route),
    )


class Node:
    """A proxy, tasks 2 to 4, and a client."""

    def __init__(self, directory: Path, session: aiohttp.ClientSession) -> None:
        self.directory = directory
        self.proxy = HttpProxy(directory)
        self.session = session
        self.release = asyncio.Event()
        self.peers: set[object] = set()
        """The proxy's ends of its connections to the tasks."""

    async def apply(self, *services: OverlayService, **listeners: Any) -> str:
        """Returns the proxy's error."""
        namespace = Path(f"/proc/{os.getpid()}/task/{threading.get_native_id()}/ns/net")
        await self.proxy.apply(Assignment(HttpListeners(**listeners), services, namespace))
        return self.proxy.usage().error

    @property
    def pid(self) -> int:
        return int((self.directory / config.PID_FILE).read_text())

    def request(self, url: str, method: str = "GET", **headers: str) -> Any:
        scheme, _, host, path = url.split("/", 3)
        name, _, port = host.partition(":")
        tls = {"server_hostname": name} if scheme == "https:" else {}
        target = f"{scheme}//127.0.0.1{port and ':' + port}/{path}"
        return self.session.request(method, target, headers={"Host": host} | headers, allow_redirects=False, **tls)

    async def task_of(self, url: str, method: str = "GET", **headers: str) -> int:
        """The number of the task that responds, or else the status."""
        async with self.request(url, method, **headers) as response:
            return (await response.json())["task"] if response.status == 200 else response.status

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        self.peers.add(request.transport.get_extra_info("peername"))
        if request.path == "/websocket":
            websocket = web.WebSocketResponse()
            await websocket.prepare(request)
            async for message in websocket:
                await websocket.send_str(message.data.upper())
            return websocket
        if request.path == "/stream":
            stream = web.StreamResponse()
            await stream.prepare(request)
            await stream.write(b"first\n")
            await self.release.wait()
            await stream.write(b"last\n")
            return stream
        task = int(request.transport.get_extra_info("sockname")[0].rpartition(".")[2])
        headers = [(name.lower(), value) for name, value in request.headers.items()]
        return web.json_response({"task": task, "headers": headers}, status=500 if request.path == "/fail" else 200)


@contextlib.asynccontextmanager
async def running(directory: Path) -> AsyncIterator[Node]:
    with RouteSocket() as route:
        route.up(socket.if_nametoindex("lo"))
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cadata=CA.decode()), force_close=True)
    async with aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar()) as session:
        node = Node(directory, session)
        runner = web.ServerRunner(web.Server(node.serve), shutdown_timeout=0.1)
        await runner.setup()
        try:
            for number in (2, 3, 4):
                await web.TCPSite(runner, f"127.0.0.{number}", PORT).start()
            yield node
        finally:
            await node.proxy.apply(None)
            await node.proxy.close()
            await runner.cleanup()


Run = Callable[[Callable[[Node], Awaitable[None]]], None]


@pytest.fixture(
    params=[HTTP_TOOLS, pytest.param(NEWER_HTTP_TOOLS, marks=pytest.mark.thorough)], ids=["debian12", "debian13"]
)
def run(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    assert (request.param / "haproxy").exists(), "run script/bootstrap --test"
    monkeypatch.setenv("PATH", f"{request.param}:{os.environ['PATH']}")
    monkeypatch.setattr(supervisor, "CHECK_S", 0.05)
    monkeypatch.setattr(supervisor, "RESTART_S", 0.01)

    async def main(test: Callable[[Node], Awaitable[None]]) -> None:
        async with running(tmp_path / "http") as node:
            await test(node)

    return lambda test: netns.in_new(lambda: asyncio.run(main(test)))


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.02)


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
        await until(lambda: not Path(f"/proc/{previous}/fd/0").exists())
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
        await until(lambda: node.proxy.usage().services == {"shop": (14, 1)})
        await node.apply(service("shop", "shop.test", 2))
        assert await tasks(node) == {2}

    run(test)


def test_connections_to_a_new_task_are_reused(run: Run) -> None:
    async def test(node: Node) -> None:
        await node.apply(service("shop", "shop.test"))
        await node.apply(service("shop", "shop.test", 2))
        async with aiohttp.ClientSession(headers={"Host": "shop.test"}) as session:
            for _ in range(10):
                async with session.get("http://127.0.0.1/") as response:
                    assert (await response.json())["task"] == 2
        assert len(node.peers) == 1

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


def test_grpc_streams(run: Run) -> None:
    async def test(node: Node) -> None:
        route = {"backend": HttpBackend(port=PORT, h2c=True), "certificates": [certificate("grpc.test")]}
        await node.apply(service("other", "other.test", 4))
        await node.apply(service("grpc", "grpc.test", 9, **route))
        argv = (sys.executable, "-I", "-c", GRPC, CA.decode())
        process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE, env={})
        assert (await process.communicate())[0] == b"[b'A', b'B']\n"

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
        assert await post(idle) == 2
        async with node.session.ws_connect("http://127.0.0.1/websocket", headers={"Host": "shop.test"}) as websocket:
            many = [service(f"s{n}", f"s{n}.test", 4) for n in range(config.SPARE_BACKENDS + 1)]
            assert not await node.apply(service("shop", "shop.test", 2), *many)
            assert node.pid != pid
            await node.apply(service("shop", "shop.test", 3, idle=(2,)), *many)
            assert await post(idle) == 3
            await websocket.send_str("open")
            assert await websocket.receive_str() == "OPEN"
        idle[1].close()
        assert await node.task_of(f"http://s{config.SPARE_BACKENDS}.test/") == 4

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
        assert not os.listdir(f"/proc/{pid}/root")
        node.proxy = HttpProxy(node.directory)
        assert not await node.apply(replace(shop.without_keys, tasks=service("", "", 4).tasks))
        assert (node.pid, await node.task_of("https://shop.test/"), await node.task_of("http://gone.test/")) == (
            pid,
            4,
            404,
        )
        os.kill(pid, signal.SIGKILL)
        await until(lambda: not Path(f"/proc/{pid}/fd/0").exists())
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
        await until(lambda: not node.proxy.usage().error)
        assert await node.task_of("https://shop.test:8443/") == 2
        socket.create_server(("0.0.0.0", 443)).close()

    run(test)
