"""Pulling from a registry that behaves, refuses, breaks off, lies, or is slow."""

import asyncio
import io
import json
import os
import stat
import time
from datetime import UTC, datetime
from typing import Any

import pytest
import zstandard
from aiohttp import web

from api.errors import InvalidArgument, NotFound, Upstream
from api.types.auth import AuthConfig
from tests.unit.images.archives import TestImage, digest_of, files, two_layers
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.files import limits
from worker.engine.images.platforms import parse_platform
from worker.engine.images.reference import parse
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.engine.registry.responses import wait_of

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]


async def nothing_left(host: Host) -> bool:
    blobs, layers = await host.files()
    return not blobs and not layers and not host.store.index.images and not host.store.pins


@pytest.mark.promise("images.create.b1", "images.create.b3")
async def test_a_pulled_image_is_whole_and_named(host: Host, registries: Registries, registry: RegistryServer) -> None:
    image = two_layers()
    digest = registry.add("team/app", "v1", image)
    messages: list[dict[str, Any]] = []
    pulled = await registries.pull(f"{registry.host}/team/app:v1", progress=messages.append)
    assert pulled == image.id
    view = await host.store.resolve(f"{registry.host}/team/app:v1")
    assert view.config["Cmd"] == ["/bin/true"]
    lower, upper = view.layers
    assert (lower / "etc/keep").read_bytes() == b"k" * 5000
    gone = os.stat(upper / "etc/gone")
    assert stat.S_ISCHR(gone.st_mode)
    assert gone.st_rdev == 0
    assert (await host.store.resolve(f"{registry.host}/team/app@{digest}")).id == image.id
    statuses = [message["status"] for message in messages]
    assert statuses[0] == "Pulling from team/app"
    assert messages[0]["id"] == "v1"
    assert statuses[-2:] == [
        f"Digest: {digest}",
        f"Status: Downloaded newer image for {registry.host}/team/app:v1",
    ]
    assert statuses.count("Pull complete") == 2
    assert {"Pulling fs layer", "Verifying Checksum", "Download complete"} <= set(statuses)
    assert host.events.seen[-1][:3] == ("image", "pull", f"{registry.host}/team/app:v1")


async def test_a_digest_counts_beside_a_tag(host: Host, registries: Registries, registry: RegistryServer) -> None:
    old, name = two_layers(), f"{registry.host}/app"
    digest = registry.add("app", "latest", old)
    newer = TestImage([files({"new": b"1"})])
    registry.add("app", "latest", newer)
    await registries.pull_tags(f"{name}@{digest}", "latest", None, lambda _: None)
    assert list(host.store.index.images) == [(await host.store.resolve(f"{name}@{digest}")).id] == [old.id]
    await registries.pull_tags(f"{name}:", "latest", None, lambda _: None)
    assert (await host.store.resolve(name)).id == newer.id


async def test_a_clients_headers_reach_the_registry_for_its_own_pull(
    registries: Registries, registry: RegistryServer
) -> None:
    seen: list[str | None] = []
    registry.add("app", "latest", two_layers())
    registry.fault = lambda request, _: seen.append(request.headers.get("X-Meta-Team"))
    await registries.with_headers([("X-Meta-Team", "a")]).pull(f"{registry.host}/app")
    assert set(seen) == {"a"}
    await registries.pull(f"{registry.host}/app")
    assert seen[-1] is None


async def test_a_second_pull_downloads_nothing(registries: Registries, registry: RegistryServer) -> None:
    registry.add("app", "latest", two_layers())
    await registries.pull(f"{registry.host}/app")
    before = len(registry.requests)
    messages: list[dict[str, Any]] = []
    await registries.pull(f"{registry.host}/app", progress=messages.append)
    assert registry.requests[before:] == ["HEAD /v2/app/manifests/latest"]  # a GET counts against limits
    assert messages[-1]["status"] == f"Status: Image is up to date for {registry.host}/app:latest"
    newer = TestImage([files({"new": b"1"})])
    registry.add("app", "latest", newer)
    assert await registries.pull(f"{registry.host}/app") == newer.id


async def test_a_shared_layer_is_not_fetched_again(registries: Registries, registry: RegistryServer) -> None:
    first = two_layers()
    second = TestImage([first.layers[0], files({"c": b"3"})])
    registry.add("app", "1", first)
    registry.add("app", "2", second)
    await registries.pull(f"{registry.host}/app:1")
    messages: list[dict[str, Any]] = []
    await registries.pull(f"{registry.host}/app:2", progress=messages.append)
    shared = digest_of(first.blobs()[0])
    assert registry.requests.count(f"GET /v2/app/blobs/{shared}") == 1
    assert "Already exists" in [message["status"] for message in messages]


async def test_pulls_at_once_fetch_a_layer_once(registries: Registries, registry: RegistryServer) -> None:
    """As when several replicas of a registries start on one node."""
    image = two_layers()
    registry.add("app", "latest", image)
    async with asyncio.TaskGroup() as group:
        pulls = [group.create_task(registries.pull(f"{registry.host}/app")) for _ in range(5)]
    assert {pull.result() for pull in pulls} == {image.id}
    for blob in image.blobs():
        assert registry.requests.count(f"GET /v2/app/blobs/{digest_of(blob)}") == 1


async def test_an_index_gives_the_image_of_this_machine(registries: Registries, registry: RegistryServer) -> None:
    image, other = two_layers(), TestImage([files({"other": b""})])
    entries = []
    for one, architecture in ((other, "s390x"), (image, "amd64")):
        digest = registry.add("multi", architecture, one)
        entries.append(
            {"digest": digest, "size": 1, "platform": {"os": "linux", "architecture": architecture}, "mediaType": "m"}
        )
    kind = "application/vnd.oci.image.index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": entries}).encode()
    registry.add_manifest("multi", "latest", index, kind)
    assert await registries.pull(f"{registry.host}/multi") == image.id
    only = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": entries[:1]}).encode()
    registry.add_manifest("multi", "odd", only, kind)
    with pytest.raises(NotFound, match="no matching manifest for linux/amd64"):
        await registries.pull(f"{registry.host}/multi:odd")


async def test_pull_with_blobs_behind_signed_addresses(registries: Registries, registry: RegistryServer) -> None:
    registry.add("app", "latest", two_layers())
    registry.store = "/store/a%2Fb%3Ac?key=AK%2F1%2Faws4&sig=x%2By%3D%3D&when=a+b%20c"
    await registries.pull(f"{registry.host}/app")


async def test_pull_retries_when_rate_limited(registries: Registries, registry: RegistryServer) -> None:
    registry.add("app", "latest", two_layers())
    ready_at = 0.0

    def busy(_request: web.Request, _seen: int) -> web.Response | None:
        nonlocal ready_at
        ready_at = ready_at or time.monotonic() + 0.9
        return web.Response(status=429, headers={"Retry-After": "1"}) if time.monotonic() < ready_at else None

    registry.fault = busy
    await registries.pull(f"{registry.host}/app")
    registry.fault = lambda _request, _seen: web.Response(status=429, headers={"Retry-After": "21600"})
    asked = len(registry.requests)
    with pytest.raises(Upstream):
        await registries.pull(f"{registry.host}/app:other")
    assert len(registry.requests) == asked + 2, "a HEAD and a GET"


@pytest.mark.parametrize(
    ("text", "wait_s"),
    [("20", 20), ("Wed, 21 Oct 2026 07:28:30 GMT", 30), ("Wed, 21 Oct 2026 07:27:00 GMT", 0), ("", 0), ("soon", 0)],
)
def test_the_delay_before_a_retry(text: str, wait_s: float) -> None:
    assert wait_of(text, datetime(2026, 10, 21, 7, 28, tzinfo=UTC)) == wait_s


@pytest.mark.parametrize("skippable", [b"", b"\x5a\x2a\x4d\x18\x04\0\0\0size"])
async def test_pull_with_zstd_layers(
    host: Host, registries: Registries, registry: RegistryServer, skippable: bytes
) -> None:
    class Zstd(TestImage):
        def blobs(self) -> list[bytes]:
            return [skippable + zstandard.compress(layer) for layer in self.layers]

    registry.add("z", "latest", Zstd([files({"a": b"1"})]))
    await registries.pull(f"{registry.host}/z")
    (layer,) = (await host.store.resolve(f"{registry.host}/z")).layers
    assert (layer / "a").read_bytes() == b"1"


@pytest.mark.promise("images.create.b10")
async def test_pull_of_all_tags(host: Host, registries: Registries, registry: RegistryServer) -> None:
    registry.add("app", "1", two_layers())
    registry.add("app", "2", TestImage([files({"c": b"3"})]))
    await registries.pull_tags(f"{registry.host}/app", "", None, lambda _message: None)
    tags = host.store.index.tags_of(parse(f"{registry.host}/app"))
    assert [tag.tag for tag in tags] == ["1", "2"]


async def test_a_list_of_tags_must_end(
    registries: Registries, registry: RegistryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PAGES_MAX", 3)
    registry.add("app", "1", two_layers())
    registry.endless_tags = True
    with pytest.raises(Upstream, match="too many tags"):
        await registries.pull_tags(f"{registry.host}/app", "", None, lambda _message: None)
    assert sum("tags/list" in asked for asked in registry.requests) == 3


@pytest.mark.promise("images.create.b11", "images.create.query.tag")
async def test_tag_may_be_a_digest(host: Host, registries: Registries, registry: RegistryServer) -> None:
    digest = registry.add("app", "1", two_layers())
    await registries.pull_tags(f"{registry.host}/app", digest, None, lambda _message: None)
    assert list(host.store.index.references) == [f"{registry.host}/app@{digest}"]


class TestLogin:
    async def test_pull_with_an_anonymous_token(self, registries: Registries, registry: RegistryServer) -> None:
        registry.tokens_needed = True
        registry.add("app", "latest", two_layers())
        await registries.pull(f"{registry.host}/app")
        assert "GET /token repository:app:pull" in registry.requests

    @pytest.mark.promise("images.create.b12")
    async def test_pull_with_a_token_for_a_password(self, registries: Registries, registry: RegistryServer) -> None:
        registry.tokens_needed, registry.password = True, "secret"
        registry.add("app", "latest", two_layers())
        await registries.pull(f"{registry.host}/app", AuthConfig(username="user", password="secret"))

    async def test_pull_with_a_basic_password(self, registries: Registries, registry: RegistryServer) -> None:
        registry.password = "secret"
        registry.add("app", "latest", two_layers())
        await registries.pull(f"{registry.host}/app", AuthConfig(username="user", password="secret"))

    @pytest.mark.parametrize("tokens", [True, False])
    async def test_pull_with_a_wrong_password(
        self, host: Host, registries: Registries, registry: RegistryServer, tokens: bool
    ) -> None:
        registry.tokens_needed, registry.password = tokens, "secret"
        registry.add("app", "latest", two_layers())
        with pytest.raises(NotFound, match=r"pull access denied for .*/app, repository does not exist or may require"):
            await registries.pull(f"{registry.host}/app", AuthConfig(username="user", password="wrong"))
        assert await nothing_left(host)

    def test_a_password_is_masked(self) -> None:
        assert "hunter2" not in repr(AuthConfig(username="user", password="hunter2"))

    async def test_a_mirror_never_sees_credentials(self, host: Host, registry: RegistryServer) -> None:
        registry.add("library/app", "latest", two_layers())
        registries = Registries(host.store, RegistryConfig(mirrors=[f"http://{registry.host}"]))
        await registries.pull("app", AuthConfig(username="user", password="secret"))
        assert set(registry.authorizations) == {""}


class TestRefusals:
    @pytest.mark.promise("images.create.status.404", "images.create.b14")
    async def test_pull_with_an_unknown_tag(self, host: Host, registries: Registries, registry: RegistryServer) -> None:
        registry.add("app", "latest", two_layers())
        with pytest.raises(NotFound) as caught:
            await registries.pull(f"{registry.host}/app:nope")
        expected = f"manifest for {registry.host}/app:nope not found: manifest unknown: manifest unknown"
        assert caught.value.message == expected
        assert await nothing_left(host)

    async def test_pull_with_an_unknown_repository(self, registries: Registries, registry: RegistryServer) -> None:
        with pytest.raises(NotFound) as caught:
            await registries.pull(f"{registry.host}/none")
        assert caught.value.message == (
            f"pull access denied for {registry.host}/none, repository does not exist or may require 'docker login': "
            "denied: requested access to the resource is denied"
        )

    async def test_pull_from_an_unreachable_registry(self, registries: Registries) -> None:
        with pytest.raises(Upstream, match=r"127\.0\.0\.1:1"):
            await registries.pull("127.0.0.1:1/app")


@pytest.mark.parametrize(("downloads", "waiting"), [(1, 1), (2, 0)])
async def test_concurrent_layer_downloads_follow_the_setting(
    host: Host, registry: RegistryServer, downloads: int, waiting: int
) -> None:
    registry.add("app", "latest", two_layers())
    messages: list[dict[str, Any]] = []
    await Registries(host.store, RegistryConfig(downloads=downloads)).pull(
        f"{registry.host}/app", progress=messages.append
    )
    assert [message["status"] for message in messages].count("Waiting") == waiting


@pytest.fixture(params=["after their arrival", "while they arrive"])
def _unpacked(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """When layers are unpacked."""
    if request.param == "while they arrive":
        monkeypatch.setattr(limits, "ARRIVING_MIN", 0)


@pytest.mark.usefixtures("_unpacked")
class TestFaults:
    @pytest.mark.parametrize("status", [429, 500, 503])
    async def test_a_temporary_error_is_retried(
        self, registries: Registries, registry: RegistryServer, status: int
    ) -> None:
        image = two_layers()
        registry.add("app", "latest", image)
        registry.fault = lambda _request, seen: web.Response(status=status) if seen < 2 else None
        assert await registries.pull(f"{registry.host}/app") == image.id

    async def test_download_attempts_follow_the_setting(self, host: Host, registry: RegistryServer) -> None:
        registry.add("app", "latest", two_layers())
        registry.fault = lambda _request, seen: web.Response(status=503) if seen < 2 else None
        with pytest.raises(Upstream, match="503"):
            await Registries(host.store, RegistryConfig(retry_delay_s=0.01, attempts=2)).pull(f"{registry.host}/app")

    async def test_a_lasting_problem_fails(self, host: Host, registries: Registries, registry: RegistryServer) -> None:
        registry.add("app", "latest", two_layers())
        registry.fault = lambda request, _seen: web.Response(status=500) if "/blobs/" in request.path else None
        with pytest.raises(Upstream, match="500"):
            await registries.pull(f"{registry.host}/app")
        assert await nothing_left(host)

    @pytest.mark.parametrize("ranges", [True, False])
    async def test_a_download_that_breaks_off_is_resumed(
        self, registries: Registries, registry: RegistryServer, ranges: bool
    ) -> None:
        image = TestImage([files({"random": os.urandom(300_000)})])
        registry.add("app", "latest", image)
        registry.ranges = ranges
        blob = image.blobs()[0]

        def cut(request: web.Request, seen: int) -> web.StreamResponse | None:
            if digest_of(blob) not in request.path or seen > 0:
                return None
            return web.Response(body=blob[:100_000])

        registry.fault = cut
        assert await registries.pull(f"{registry.host}/app") == image.id

    async def test_pull_with_a_download_that_stays_short(
        self, host: Host, registries: Registries, registry: RegistryServer
    ) -> None:
        image = two_layers()
        registry.add("app", "latest", image)
        digest = digest_of(image.blobs()[1])
        registry.blobs[digest] = registry.blobs[digest][:-7]
        with pytest.raises(Upstream, match="cut off after"):
            await registries.pull(f"{registry.host}/app")
        assert await nothing_left(host)

    async def test_pull_with_a_wrong_layer(self, host: Host, registries: Registries, registry: RegistryServer) -> None:
        image = two_layers()
        registry.add("app", "latest", image)
        digest = digest_of(image.blobs()[0])
        wrong = bytearray(registry.blobs[digest])
        wrong[-1] ^= 1
        registry.blobs[digest] = bytes(wrong)
        with pytest.raises(Upstream, match=f"filesystem layer verification failed for digest {digest}"):
            await registries.pull(f"{registry.host}/app")
        assert await nothing_left(host)

    async def test_pull_with_a_layer_that_is_too_large(
        self, host: Host, registries: Registries, registry: RegistryServer
    ) -> None:
        image = two_layers()
        registry.add("app", "latest", image)
        registry.blobs[digest_of(image.blobs()[0])] += bytes(1000)
        with pytest.raises(Upstream, match="larger than the manifest says"):
            await registries.pull(f"{registry.host}/app")
        assert await nothing_left(host)

    async def test_pull_with_a_wrong_configuration(
        self, host: Host, registries: Registries, registry: RegistryServer
    ) -> None:
        image = two_layers()
        registry.add("app", "latest", image)
        registry.blobs[image.id] = image.config.replace(b"amd64", b"amd65")
        with pytest.raises(Upstream, match="verification failed"):
            await registries.pull(f"{registry.host}/app")
        assert await nothing_left(host)

    async def test_pull_with_a_wrong_manifest(self, registries: Registries, registry: RegistryServer) -> None:
        digest = registry.add("app", "latest", two_layers())
        raw, kind = registry.manifests["app", digest]
        registry.manifests["app", digest] = (raw + b" ", kind)
        with pytest.raises(Upstream, match=f"manifest verification failed for digest {digest}"):
            await registries.pull(f"{registry.host}/app@{digest}")

    async def test_pull_with_a_layer_that_is_not_what_the_configuration_says(
        self, host: Host, registries: Registries, registry: RegistryServer
    ) -> None:
        class Liar(TestImage):
            def blobs(self) -> list[bytes]:
                return [io.BytesIO(files({"evil": b"!"})).getvalue()]

        registry.add("app", "latest", Liar([files({"good": b"1"})]))
        with pytest.raises(InvalidArgument, match="diff id"):
            await registries.pull(f"{registry.host}/app")
        assert await nothing_left(host)

    @pytest.mark.promise("images.create.b5")
    async def test_a_cancelled_pull_keeps_nothing(
        self, host: Host, registries: Registries, registry: RegistryServer
    ) -> None:
        image = TestImage([files({"random": os.urandom(100_000)}), files({"b": b"2"})])
        registry.add("app", "latest", image)
        reached = asyncio.Event()
        never = asyncio.Event()

        class Stuck(web.StreamResponse):
            async def write_eof(self, data: bytes = b"") -> None:
                reached.set()
                await never.wait()

        slow = digest_of(image.blobs()[0])
        registry.fault = lambda request, _seen: Stuck() if slow in request.path else None
        async with asyncio.TaskGroup() as group:
            pull = group.create_task(registries.pull(f"{registry.host}/app"))
            await reached.wait()
            pull.cancel()
        never.set()
        assert await nothing_left(host)


async def test_a_failing_mirror_is_skipped(host: Host, registry: RegistryServer) -> None:
    registry.add("library/app", "latest", two_layers())
    registries = Registries(
        host.store, RegistryConfig(mirrors=["http://127.0.0.1:1", f"http://{registry.host}"], retry_delay_s=0.01)
    )
    await registries.pull("app")
    assert (await host.store.resolve("app")).id == two_layers().id


class TestPlatforms:
    @pytest.fixture
    def images(self, registry: RegistryServer) -> dict[str, str]:
        """`app:v1` is there for three platforms; their images."""
        found, parts = {}, []
        for platform in ("amd64", "arm/v6", "arm/v7"):
            architecture, _, variant = platform.partition("/")
            image = TestImage([files({"a": platform.encode()})], {"architecture": architecture, "variant": variant})
            about = {"os": "linux", "architecture": architecture, "variant": variant}
            parts.append({"digest": registry.add("app", platform, image), "size": 1, "platform": about})
            found[platform] = image.id
        kind = "application/vnd.oci.image.index.v1+json"
        raw = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": parts}).encode()
        registry.add_manifest("app", "v1", raw, kind)
        return found

    @pytest.mark.promise("1.32/images.create.query.platform")
    @pytest.mark.parametrize(
        ("asked", "wanted"),
        [("", "amd64"), ("linux/arm/v7", "arm/v7"), ("arm", "arm/v6"), ("linux/arm/v8", "arm/v7"),
         ("linux/arm/v6", "arm/v6")],
    )  # fmt: skip
    async def test_the_matching_platform_is_pulled(
        self,
        host: Host,
        registries: Registries,
        registry: RegistryServer,
        images: dict[str, str],
        asked: str,
        wanted: str,
    ) -> None:
        await registries.pull_tags(f"{registry.host}/app", "v1", None, lambda _message: None, asked)
        assert (await host.store.resolve(f"{registry.host}/app:v1")).id == images[wanted]

    async def test_platforms_under_one_name(
        self, host: Host, registries: Registries, registry: RegistryServer, images: dict[str, str]
    ) -> None:
        """What is here stays when another platform of the same index comes, and the host's own is preferred."""
        name, index = f"{registry.host}/app:v1", host.store.index

        async def pull(platform: str) -> str:
            return await registries.pull(name, platform=parse_platform(platform))

        assert await pull("linux/arm/v7") == images["arm/v7"]
        assert (await host.store.resolve(name)).id == images["arm/v7"]
        assert await registries.pull(name) == images["amd64"]
        both = {"linux/arm/v7": images["arm/v7"], "linux/amd64": images["amd64"]}
        assert index.platforms[name] == both
        assert (await host.store.resolve(name)).id == images["amd64"]
        assert (await host.store.resolve_for(name, parse_platform("linux/arm/v7"))).id == images["arm/v7"]
        registry.requests.clear()
        assert await pull("linux/arm/v7") == images["arm/v7"]
        assert not any(request.startswith("GET") for request in registry.requests), "all of it was here"
        await registries.fetch(name, None, lambda _message: None, parse_platform("linux/arm/v6"))
        assert index.platforms[name] == {**both, "linux/arm/v6": images["arm/v6"]}
        newer = two_layers()
        registry.add("app", "v1", newer)
        assert await registries.pull(name) == newer.id
        assert name not in index.platforms
        assert index.references[name] == newer.id

    async def test_an_image_for_a_build_takes_no_name(
        self, host: Host, registries: Registries, registry: RegistryServer, images: dict[str, str]
    ) -> None:
        name = f"{registry.host}/app:v1"
        found = await registries.fetch(name, None, lambda _message: None, parse_platform("linux/arm/v7"))
        assert (found, host.store.index.references) == (images["arm/v7"], {})
        alone = await registries.fetch(f"{registry.host}/app:amd64", None, lambda _message: None, parse_platform("arm"))
        assert alone == images["amd64"], "the builder warns of the platform"

    async def test_a_pull_fails_if_no_platform_matches(
        self, host: Host, registries: Registries, registry: RegistryServer, images: dict[str, str]
    ) -> None:
        for asked, kind, told in (
            ("linux/arm/v5", NotFound, "no matching manifest for linux/arm/v5 in the manifest list entries"),
            ("linux/s390x", NotFound, "no matching manifest for linux/s390x"),
            ("windows/amd64", InvalidArgument, "operating system is not supported: windows"),
            ("foo", InvalidArgument, "unknown operating system or architecture"),
        ):
            with pytest.raises(kind, match=told):
                await registries.pull_tags(f"{registry.host}/app", "v1", None, lambda _message: None, asked)
        assert await nothing_left(host)

    async def test_an_image_for_another_platform_alone_stays_and_is_an_error(
        self, host: Host, registries: Registries, registry: RegistryServer, images: dict[str, str]
    ) -> None:
        told = "does not match the specified platform: wanted linux/s390x, actual: linux/amd64"
        with pytest.raises(NotFound, match=f"app:amd64 was found but {told}"):
            await registries.pull_tags(f"{registry.host}/app", "amd64", None, lambda _message: None, "linux/s390x")
        assert (await host.store.resolve(f"{registry.host}/app:amd64")).id == images["amd64"]
