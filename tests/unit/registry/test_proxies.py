"""What the daemon's environment means for requests to registries and web servers."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from yarl import URL

from base.http.noproxy import bypasses_proxy
from worker.engine.builder.downloads import open_url
from worker.engine.registry.client import Repository
from worker.engine.registry.config import Endpoint, RegistryConfig


class Server:
    """A web server that also serves as a proxy."""

    port: int

    def __init__(self) -> None:
        self.asked: list[tuple[str, str | None, str | None]] = []
        """(address, login, login for a proxy)"""
        self.paths: list[str] = []
        """With their queries, byte for byte."""

    async def serve(self, request: web.Request) -> web.Response:
        headers = request.headers
        self.paths.append(request.raw_path)
        self.asked.append((str(request.url), headers.get("Authorization"), headers.get("Proxy-Authorization")))
        return web.Response()


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AsyncIterator[Server]:
    for name in ("http_proxy", "HTTP_PROXY", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "netrc").write_text("default login root password secret\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    server = Server()
    runner = web.ServerRunner(web.Server(server.serve))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    server.port = runner.addresses[0][1]
    yield server
    await runner.cleanup()


async def ask(base: str) -> None:
    """As ADD and as a pull."""
    async with open_url(f"{base}/file"):
        pass
    async with Repository(Endpoint(URL(base)), "app", None, RegistryConfig()) as repository:
        await repository.check()


async def test_logins_of_this_hosts_root_are_sent_to_nobody(server: Server) -> None:
    base = f"http://127.0.0.1:{server.port}"
    await ask(base)
    assert server.asked == [(f"{base}/file", None, None), (f"{base}/v2/", None, None)]


async def test_addresses_are_sent_as_they_are_written(server: Server) -> None:
    base = f"http://127.0.0.1:{server.port}"
    for written, sent in (("a%2Fb?sig=c%2Fd%2B+e%20", "a%2Fb?sig=c%2Fd%2B+e%20"), ("a b|?c=\xfc", "a%20b%7C?c=%C3%BC")):
        async with open_url(f"{base}/{written}"):
            pass
        assert server.paths.pop() == f"/{sent}"


@pytest.mark.parametrize(
    ("no_proxy", "straight", "by_proxy"),
    [
        ("", "http://localhost http://127.3.2.1 http://[::1]:5000", "http://a.test http://10.1.2.3"),
        ("10.0.0.0/8, fd00::/8", "http://10.1.2.3:5000 http://[fd00::7]", "http://11.0.0.1 http://10.test"),
        ("10.1.2.3,10.1.2.4:5000", "http://10.1.2.3:80 http://10.1.2.4:5000", "http://10.1.2.4 http://10.1.2.30"),
        (
            "[fd00::1]:5000,fd00::2,[fd00::3]",
            "http://[fd00::1]:5000 http://[fd00::2] http://[fd00::3]",
            "http://[fd00::1]",
        ),
        ("a.test:5000", "http://a.test:5000 http://b.a.test:5000", "http://a.test https://a.test"),
        ("A.test", "http://a.test http://b.a.test", "http://ba.test http://a.test.org"),
        ("*.a.test,.b.test", "http://x.a.test http://x.b.test", "http://a.test http://b.test"),
        ("*", "http://a.test http://10.1.2.3", ""),
        ("a.test b.test, /8, :80", "", "http://a.test http://b.test"),
    ],
)
def test_no_proxy_patterns_decide_which_hosts_bypass_the_proxy(no_proxy: str, straight: str, by_proxy: str) -> None:
    assert [host for host in straight.split() if not bypasses_proxy(URL(host), no_proxy)] == []
    assert [host for host in by_proxy.split() if bypasses_proxy(URL(host), no_proxy)] == []


async def test_mirrors_are_reached_through_the_proxy(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", f"http://127.0.0.1:{server.port}")
    mirror = Endpoint(URL("http://mirror.invalid"), mirror=True)
    async with Repository(mirror, "app", None, RegistryConfig()) as repository:
        await repository.check()
    assert server.asked == [("http://mirror.invalid/v2/", None, None)]


@pytest.mark.parametrize(("login", "sent"), [("", None), ("me:pw@", "Basic bWU6cHc=")])
async def test_requests_honor_http_proxy_and_no_proxy(
    server: Server, monkeypatch: pytest.MonkeyPatch, login: str, sent: str | None
) -> None:
    monkeypatch.setenv("HTTP_PROXY", f"http://{login}127.0.0.1:{server.port}")
    await ask("http://elsewhere.invalid")
    assert server.asked == [
        ("http://elsewhere.invalid/file", None, sent),
        ("http://elsewhere.invalid/v2/", None, sent),
    ]
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    await ask(f"http://127.0.0.1:{server.port}")
