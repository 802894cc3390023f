"""For tests of the node's HTTP proxy: runs it with the HAProxy of Debian 12 and of Debian 13, in a namespace."""

import asyncio
import contextlib
import os
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from api.types.accesslog import AccessEntry, AccessQuery
from api.types.dataplane import OverlayService, OverlayTask
from api.types.httpproxy import HostCertificate, HttpBackend, HttpListeners, HttpRoute
from lab.paths import TOOLS
from manager.httpproxy import x509
from tests.support.waiting import eventually
from worker.engine.networks.httpproxy import config, supervisor
from worker.engine.networks.httpproxy.logfiles import LogFiles
from worker.engine.networks.httpproxy.supervisor import Assignment, HttpProxy
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.syscalls import netns

CA, CA_KEY = x509.new_ca("test", time.time_ns())
PORT = 8000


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
            OverlayTask(id=f"task{n}", name=f"{name}.{n}", address=f"127.0.0.{n}", node="", serving=n in tasks)
            for n in (*tasks, *idle)
        ],
        http=HttpRoute(hosts=[host], **defaults | route),
    )


class Node:
    """A proxy, tasks 2 to 4, and a client."""

    def __init__(self, directory: Path, session: aiohttp.ClientSession) -> None:
        self.directory = directory
        self.access_log = LogFiles(directory.parent / "access-log")
        self.proxy = HttpProxy(directory, self.access_log)
        self.session = session
        self.release = asyncio.Event()
        self.peers: set[object] = set()
        """The proxy's ends of its connections to the tasks."""
        self.received: list[str] = []
        """The method and the target of each request that has reached a task."""
        (directory.parent / "ca.pem").write_bytes(CA)  # once, because several curl processes read it at a time

    async def apply(self, *services: OverlayService, is_cut_off: bool = False, **listeners: Any) -> str:
        """Returns the proxy's error."""
        namespace = Path(f"/proc/{os.getpid()}/task/{threading.get_native_id()}/ns/net")
        await self.proxy.apply(Assignment(HttpListeners(**listeners), services, namespace, is_cut_off))
        return self.proxy.usage().error

    @property
    def pid(self) -> int:
        return int((self.directory / config.PID_FILE).read_text())

    def has_replaced(self, pid: int) -> bool:
        """The file is missing or empty for a moment while HAProxy starts."""
        with contextlib.suppress(FileNotFoundError, ValueError):
            return self.pid != pid
        return False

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

    async def curl(self, url: str, *options: str) -> str:
        """Its output, and then the status of each request. Without `--http1.1`, it uses HTTP/2 for HTTPS."""
        argv = ("curl", "-qs", "--cacert", "ca.pem", "--connect-to", "::127.0.0.1:", "-w", " %{http_code}", "-m", "30")
        process = await asyncio.create_subprocess_exec(
            *argv, *options, url, stdout=asyncio.subprocess.PIPE, cwd=self.directory.parent, env={"PATH": os.defpath}
        )
        return (await process.communicate())[0].decode()

    async def status(self, url: str, *options: str) -> int:
        return int((await self.curl(url, *options)).rpartition(" ")[2])

    async def read_whole_log(self, url: str, count: int) -> list[AccessEntry]:
        """The entries of `count` requests, and any duplicates, sorted by path and status.

        Each thread of HAProxy logs a request after it has sent the response. So another thread can log the client's
        next request first. A further request to `url` gives duplicates time to arrive.
        """
        await self.curl(f"{url}/last")

        def is_complete() -> bool:
            paths = [entry.path for entry in self.access_log.read(AccessQuery()).entries]
            return "/last" in paths and len(paths) > count

        await eventually(is_complete)
        entries = [entry for entry in self.access_log.read(AccessQuery()).entries if entry.path != "/last"]
        return sorted(entries, key=lambda entry: (entry.path, entry.status))

    async def chromium(self, url: str) -> str:
        """The document, once it is idle."""
        browser = await asyncio.create_subprocess_exec(
            TOOLS / "chromium/chromium",
            *("--no-sandbox", "--no-zygote", "--disable-gpu", "--ignore-certificate-errors", "--no-proxy-server"),
            *("--host-resolver-rules=MAP shop.test 127.0.0.1", f"--user-data-dir={self.directory.parent / 'profile'}"),
            *("--virtual-time-budget=20000", "--dump-dom", url),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
        return (await browser.communicate())[0].decode()

    @contextlib.asynccontextmanager
    async def serving(self, task: int, handler: Any, port: int = PORT) -> AsyncIterator[None]:
        """Runs another program as a task."""
        server = web.ServerRunner(web.Server(handler), shutdown_timeout=0.1)
        await server.setup()
        try:
            await web.TCPSite(server, f"127.0.0.{task}", port).start()
            yield
        finally:
            await server.cleanup()

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        self.peers.add(request.transport.get_extra_info("peername"))
        self.received.append(f"{request.method} {request.raw_path}")
        if request.path == "/crash":
            await request.read()
            request.transport.close() if "reset" not in request.query else request.transport.abort()
        if request.path == "/page":
            return web.Response(text=request.query["html"], content_type="text/html")
        if request.path == "/text":
            text = "z" * int(request.query["size"])
            return web.Response(text=text, content_type=request.query.get("type", "text/plain"))
        if request.path == "/size":
            return web.Response(text=str(sum([len(chunk) async for chunk in request.content.iter_any()])))
        if request.path == "/cookies":
            count, size = int(request.query["count"]), int(request.query["size"])
            return web.Response(headers=[("Set-Cookie", f"c{n}={'x' * size}") for n in range(count)])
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
        route.set_up(socket.if_nametoindex("lo"))
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cadata=CA.decode()), force_close=True)
    async with aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar()) as session:
        node = Node(directory, session)
        tasks = web.Server(node.serve, max_field_size=100_000, max_line_size=100_000, max_headers=1000)
        server = web.ServerRunner(tasks, shutdown_timeout=0.1)
        await server.setup()
        try:
            for number in (2, 3, 4):
                await web.TCPSite(server, f"127.0.0.{number}", PORT).start()
            yield node
        finally:
            await node.proxy.apply(None)
            await node.proxy.close()
            await server.cleanup()


Run = Callable[[Callable[[Node], Awaitable[None]]], None]


def runner(tools: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """`tools`: the directory with `haproxy`."""
    assert (tools / "haproxy").exists(), "run script/bootstrap --test"
    monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    monkeypatch.setattr(supervisor, "CHECK_S", 0.05)
    monkeypatch.setattr(supervisor, "RESTART_S", 0.01)

    async def main(test: Callable[[Node], Awaitable[None]]) -> None:
        async with running(tmp_path / "http") as node:
            await test(node)

    return lambda test: netns.run_in_new_namespace(lambda: asyncio.run(main(test)))
