"""Registries behind HTTP, HTTPS and SOCKS5 proxies. Only the proxies know the registry's name."""

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
from aiohttp import web
from yarl import URL

from api.errors import Upstream
from tests.unit.authority import Authority
from worker.engine.images.reference import parse
from worker.engine.registry import endpoints as endpoints_module
from worker.engine.registry.client import Repository
from worker.engine.registry.config import Endpoint, RegistryConfig
from worker.engine.registry.endpoints import list_endpoints

NAME = "registry.invalid"
CONFIG = RegistryConfig(attempts=1)


class Network:
    """A registry with TLS and one without, and a proxy of each kind that leads to them."""

    def __init__(self, certificates: Path) -> None:
        self.certificates = certificates
        self.ports: dict[str, int] = {}
        self.targets: list[str] = []
        """What the proxies were asked to connect to."""
        self.login = b""
        """What the SOCKS5 proxy demands, as it is sent."""

    async def http(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            target = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
            await self._relay(target, reader, writer, b"HTTP/1.1 200 OK\r\n\r\n")

    async def socks(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
            methods = await reader.readexactly((await reader.readexactly(2))[1])
            writer.write(b"\5\0" if not self.login else b"\5\2" if 2 in methods else b"\5\xff")
            if self.login:
                writer.write(b"\1\0" if await reader.read(600) == self.login else b"\1\1")
            head = await reader.readexactly(5)
            assert head[:4] == b"\5\1\0\3"
            name, port = await reader.readexactly(head[4]), int.from_bytes(await reader.readexactly(2))
            await self._relay(f"{name.decode()}:{port}", reader, writer, b"\5\0\0\1" + bytes(6))

    async def _relay(self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, ok: bytes) -> None:
        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            with contextlib.closing(sink), contextlib.suppress(OSError):
                while data := await source.read(65536):
                    sink.write(data)

        self.targets.append(target)
        back, forth = await asyncio.open_connection("127.0.0.1", self.ports[target.rpartition(":")[2]])
        writer.write(ok)
        await asyncio.gather(copy(reader, forth), copy(back, writer))

    async def check(self, scheme: str = "https", *, verify: bool = True, trusted: bool = True) -> None:
        endpoint = Endpoint(
            URL(f"{scheme}://{NAME}"), verify=verify, certificates=self.certificates if trusted else None
        )
        async with Repository(endpoint, "app", None, CONFIG) as repository:
            await repository.check()


@pytest.fixture
async def network(tmp_path: Path) -> AsyncIterator[Network]:
    authority, made = Authority.make(), Network(tmp_path / "certs")
    made.certificates.mkdir()
    authority.write(made.certificates / "ca.crt")

    def tls(name: str) -> ssl.SSLContext:
        authority.issue(name, tmp_path / "pem", tmp_path / "key")
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(tmp_path / "pem", tmp_path / "key")
        return context

    async def respond(_: web.BaseRequest) -> web.Response:
        return web.Response()

    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    for port, context in (("443", tls(NAME)), ("80", None)):
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
        made.ports[port] = runner.addresses[-1][1]
    before = asyncio.all_tasks()
    async with contextlib.AsyncExitStack() as stack:
        for scheme, serve, context in (
            ("http", made.http, None),
            ("https", made.http, tls("localhost")),
            ("socks5", made.socks, None),
        ):
            server = await stack.enter_async_context(await asyncio.start_server(serve, "127.0.0.1", ssl=context))
            made.ports[scheme] = server.sockets[0].getsockname()[1]
        yield made
    await runner.cleanup()
    await asyncio.gather(*(asyncio.all_tasks() - before - {asyncio.current_task()}))


@pytest.fixture
def use(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    def set_proxy(url: str) -> None:
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, url)

    return set_proxy


@pytest.mark.parametrize("scheme", ["http", "https", "socks5"])
@pytest.mark.parametrize("verify", [True, False], ids=["secure", "insecure"])
async def test_the_proxy_is_used(network: Network, use: Callable[[str], None], scheme: str, verify: bool) -> None:
    use(f"{scheme}://localhost:{network.ports[scheme]}")
    await network.check(verify=verify, trusted=verify)
    assert network.targets == [f"{NAME}:443"]


async def test_socks5_carries_plain_http_and_keeps_tls_verified(network: Network, use: Callable[[str], None]) -> None:
    use(f"socks5h://127.0.0.1:{network.ports['socks5']}")
    await network.check("http")
    assert network.targets == [f"{NAME}:80"]
    with pytest.raises(Upstream, match="certificate verify failed"):
        await network.check(trusted=False)


async def test_socks5_with_a_login(network: Network, use: Callable[[str], None]) -> None:
    network.login, address = b"\1\2me\3p@w", f"127.0.0.1:{network.ports['socks5']}"
    for login, error in (("", "it needs a login"), ("me:other@", "wrong user name or password")):
        use(f"socks5://{login}{address}")
        with pytest.raises(Upstream, match=f"SOCKS5 proxy {address}: {error}"):
            await network.check()
    use(f"socks5://me:p%40w@{address}")
    await network.check()
    assert network.targets == [f"{NAME}:443"]


@pytest.mark.parametrize("proxy", ["socks4://me:secret@localhost", "http://me:secret@localhost:port"])
async def test_an_unusable_proxy_is_not_bypassed(network: Network, use: Callable[[str], None], proxy: str) -> None:
    use(proxy)
    with pytest.raises(Upstream, match="invalid https-proxy") as raised:
        await network.check()
    assert "secret" not in raised.value.message


async def test_insecure_registries_count_for_mirrors(monkeypatch: pytest.MonkeyPatch) -> None:
    async def unknown(_host: str) -> list[object]:
        return []

    monkeypatch.setattr(endpoints_module, "addresses_of", unknown)
    mirrors = ["https://own.invalid:5000", "https://other.invalid"]
    found = await list_endpoints(parse("app"), RegistryConfig(mirrors=mirrors, insecure=["own.invalid:5000"]))
    assert [(endpoint.base.host, endpoint.verify) for endpoint in found] == [
        ("own.invalid", False),
        ("other.invalid", True),
        ("registry-1.docker.io", True),
    ]
