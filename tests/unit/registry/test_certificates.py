"""Registries behind TLS with a private authority: trusted when its certificate is where Docker keeps them, else not."""

import ipaddress
import os
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from api.errors import InvalidArgument, Upstream
from api.types.auth import AuthConfig
from tests.unit.authority import Authority
from tests.unit.images.archives import two_layers
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.images.progress import ignore_progress
from worker.engine.images.reference import parse
from worker.engine.registry import endpoints as endpoints_module
from worker.engine.registry.certificates import tls_context
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.endpoints import list_endpoints
from worker.engine.registry.registries import Registries

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]
NAME = "registry.test"


@pytest.fixture
def authority() -> Authority:
    return Authority.make()


@pytest.fixture
def name(monkeypatch: pytest.MonkeyPatch) -> str:
    """A name that is no loopback address to the client, which would trust that without a certificate."""

    async def elsewhere(_host: str) -> list[ipaddress.IPv4Address]:
        return [ipaddress.IPv4Address("192.0.2.7")]

    monkeypatch.setattr(endpoints_module, "addresses_of", elsewhere)
    real = socket.getaddrinfo

    def resolve(host: object, *args: object, **kwargs: object) -> object:
        return real("127.0.0.1" if host == NAME else host, *args, **kwargs)  # type: ignore[call-overload]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    return NAME


@pytest.fixture
async def registry(authority: Authority, name: str, tmp_path: Path) -> AsyncIterator[RegistryServer]:
    certificate, key = tmp_path / "server.pem", tmp_path / "server.key"
    authority.issue(name, certificate, key)
    server = RegistryServer()
    server.name = name
    server.tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # it takes clients as other registries do
    server.tls.load_cert_chain(certificate, key)
    async with server:
        server.add("app", "v1", two_layers())
        yield server


@pytest.fixture
def registries(host: Host, tmp_path: Path) -> Registries:
    return Registries(host.store, RegistryConfig(certificates=tmp_path / "certs.d", retry_delay_s=0.01))


def own(tmp_path: Path, registry: RegistryServer) -> Path:
    directory = tmp_path / "certs.d" / registry.host
    directory.mkdir(parents=True)
    return directory


async def test_an_unknown_authority_is_not_trusted(
    host: Host, registries: Registries, registry: RegistryServer
) -> None:
    with pytest.raises(Upstream, match="certificate verify failed"):
        await registries.pull(f"{registry.host}/app:v1")
    assert registry.requests == []
    assert await host.files() == (set(), set())


async def test_a_plain_http_registry_gives_a_specific_error(registries: Registries, name: str) -> None:
    async with RegistryServer() as plain:
        plain.name = name
        with pytest.raises(Upstream, match="http: server gave HTTP response to HTTPS client"):
            await registries.pull(f"{plain.host}/app:v1")


async def test_an_added_authority_is_trusted_without_a_restart(
    host: Host, registries: Registries, registry: RegistryServer, authority: Authority, tmp_path: Path
) -> None:
    authority.write(own(tmp_path, registry) / "ca.crt")
    registry.tokens_needed, registry.password = True, "secret"
    auth = AuthConfig(username="user", password="secret")
    image = await registries.pull(f"{registry.host}/app:v1", auth)
    await host.store.tag(image, f"{registry.host}/app", "v2")
    await registries.push(f"{registry.host}/app", "v2", auth, ignore_progress)
    assert ("app", "v2") in registry.manifests


async def test_a_registry_that_requires_a_client_certificate(
    registries: Registries, registry: RegistryServer, authority: Authority, tmp_path: Path
) -> None:
    directory = own(tmp_path, registry)
    authority.write(directory / "ca.crt")
    assert registry.tls is not None
    registry.tls.verify_mode = ssl.CERT_REQUIRED
    registry.tls.load_verify_locations(directory / "ca.crt")
    with pytest.raises(Upstream):
        await registries.pull(f"{registry.host}/app:v1")
    authority.issue("we", directory / "client.cert", directory / "client.key")
    assert await registries.pull(f"{registry.host}/app:v1")


@pytest.mark.parametrize(
    ("files", "told"),
    [
        ({"client.cert": b""}, "missing key client.key for client certificate client.cert"),
        ({"client.key": b""}, "missing client certificate client.cert for key client.key"),
        ({"ca.crt": b"nonsense"}, "ca.crt"),
    ],
)
def test_files_that_cannot_be_used_are_named(tmp_path: Path, files: dict[str, bytes], told: str) -> None:
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    with pytest.raises(InvalidArgument, match=told):
        tls_context(tmp_path, verify=True)


@pytest.mark.usefixtures("name")
async def test_each_registry_has_a_directory_of_its_own() -> None:
    config = RegistryConfig(certificates=Path("/c"), mirrors=["https://mirror:5000"], insecure=["plain:5000"])

    async def places(name: str) -> list[Path | None]:
        return [endpoint.certificates for endpoint in await list_endpoints(parse(name), config)]

    assert await places("example.com/app") == [Path("/c/example.com")]
    assert await places("example.com:444/app") == [Path("/c/example.com:444")]
    assert await places("plain:5000/app") == [Path("/c/plain:5000"), None]
    assert await places("busybox") == [Path("/c/mirror:5000"), Path("/c/docker.io")]


@pytest.mark.parametrize(
    ("configured", "address", "insecure"),
    [
        ((), "127.0.0.9", True),
        ((), "::1", True),
        ((), "10.1.2.3", False),
        (("10.0.0.0/8",), "10.1.2.3", True),
        (("10.0.0.0/8", "fd00::/8"), "fd00::5", True),
        (("10.0.0.0/8",), "11.1.2.3", False),
        (("other.test", "not a network/99"), "10.1.2.3", False),
    ],
)
async def test_a_name_is_as_insecure_as_its_addresses(
    monkeypatch: pytest.MonkeyPatch, configured: tuple[str, ...], address: str, insecure: bool
) -> None:
    """`--insecure-registry NETWORK` means the registries in it, by whatever name they are called."""
    asked = []

    def resolve(host: str, *_args: object, **_more: object) -> list[tuple[object, ...]]:
        asked.append(host)
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (resolved, 0)) for resolved in ("192.0.2.1", address)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    found = await list_endpoints(parse("registry.test:5000/app"), RegistryConfig(insecure=configured))
    assert [endpoint.base.scheme for endpoint in found] == (["https", "http"] if insecure else ["https"])
    assert [endpoint.verify for endpoint in found] == ([False, False] if insecure else [True])
    assert asked == ["registry.test"]


async def test_an_unresolvable_name_counts_as_secure(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_args: object, **_more: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or registries not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    [only] = await list_endpoints(parse("nobody.invalid/app"), RegistryConfig(insecure=["10.0.0.0/8"]))
    assert only.verify
