"""What buildx gives to the builder: files, secrets, its ssh agent and logins, and what it takes back. The builder here
asks for all of it and builds nothing."""

import asyncio
import base64
import hashlib
import json
import os
import subprocess
import tarfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from api.errors import InvalidArgument, NotFound
from api.server.app import App
from api.server.http import Route
from api.server.routers import buildkit, image
from api.server.routers import registry as registry_routes
from api.types.build import BuildPruneReport, BuildRequest, Built, CacheLimits
from api.types.disk import CacheRecord
from api.types.system import SEVERAL_PLATFORMS
from base.clock import SystemClock
from lab.paths import TOOLS
from tests.support.image_archives import docker_archive
from tests.support.waiting import DEADLINE_S
from tests.unit.images.archives import TestImage, digest_of, files
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.builder.client import Client
from worker.engine.builder.importing import Importer
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.buildkit.engine import BuildKit
from worker.engine.buildkit.filesync.trees import Trees
from worker.engine.images.service import ImageService
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.engine.remotecache.importer import CacheImporter

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

IMAGE = TestImage([files({"file": b"content", "sub/file": b"x" * 5_000_000}), files({"second": b"layer"})])
OTHER = TestImage([files({"file": b"other"})], {"architecture": "arm64"})
PLATFORMS = "--platform=linux/arm64,linux/amd64"
Act = Callable[[BuildRequest, Client], Awaitable[None]]


class Asking:
    """Stands for the builder: does what the test wants, and says that it made IMAGE, and OTHER for another platform."""

    act: Act

    async def solve(self, request: BuildRequest, client: Client) -> Built:
        await self.act(request, client)
        platforms = dict(zip(request.platforms, (OTHER.id, IMAGE.id), strict=False))
        return Built(IMAGE.id, platforms, stages=[OTHER.id])

    async def prune(
        self, _filters: Mapping[str, Sequence[str]], *, every: bool, limits: CacheLimits
    ) -> BuildPruneReport:
        return BuildPruneReport()

    async def records(self) -> list[CacheRecord]:
        return []


class Buildx:
    """`docker buildx` with a home of its own, in the directory that is to be built."""

    def __init__(self, home: Path, socket: Path) -> None:
        self.home = home
        self.builder = Asking()
        self._environment = {"PATH": os.environ["PATH"], "HOME": str(home), "DOCKER_HOST": f"unix://{socket}"}

    async def __call__(self, *argv: str, act: Act | None = None) -> str:
        """What it says on success."""

        async def nothing(_request: BuildRequest, _client: Client) -> None:
            return

        self.builder.act = act or nothing
        program = str(TOOLS / "newer/usr/libexec/docker/cli-plugins/docker-buildx")
        process = await asyncio.create_subprocess_exec(
            program, *argv, cwd=self.home, env=self._environment, stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        async with asyncio.timeout(DEADLINE_S):
            out, _ = await process.communicate()
        assert process.returncode == 0, out.decode()
        return out.decode()


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    host = Host(tmp_path / "data")
    await host.open()
    yield host
    await host.shut()


@pytest.fixture
async def images(host: Host) -> ImageService:
    service = ImageService(host.store)

    async def body(image: TestImage) -> AsyncIterator[bytes]:
        yield docker_archive(image)

    for built_image in (IMAGE, OTHER):
        await service.load(body(built_image), lambda _message: None)
    return service


@pytest.fixture
async def buildx(images: ImageService, tmp_path: Path) -> AsyncIterator[Buildx]:
    async def ping(_request: web.Request) -> web.Response:
        return web.Response(text="OK", headers={"Api-Version": "1.44"})

    async def about(_request: web.Request) -> web.Response:
        about = {"ApiVersion": "1.44", "Os": "linux", "Arch": "amd64", "DriverStatus": [SEVERAL_PLATFORMS]}
        return web.json_response(about)

    home, socket = tmp_path / "home", tmp_path / "s"
    home.mkdir()
    (home / "Dockerfile").write_text("FROM scratch\n")
    client = Buildx(home, socket)
    workspace = Workspace(tmp_path / "work", images.store.disk)
    await workspace.start_up()
    clock = SystemClock()
    trees = Trees(workspace, images.store.disk, clock)
    registries = Registries(images.store, RegistryConfig(retry_delay_s=0.01))
    served = BuildKit(images, registries, client.builder, workspace, trees, tmp_path / "run", clock, "1")
    await served.start_up()
    pages = [Route("GET", "/_ping", ping), Route("GET", "/version", about), Route("GET", "/info", about)]
    served_too = [*image.routes(images), *registry_routes.routes(registries, Importer(images.store), images)]
    app = App([*buildkit.routes(served), *served_too, *pages], server_name="Shoal/test")
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(socket)))
    yield client
    await app.close()
    await served.close()
    assert {record.type for record in await trees.records()} <= {"source.local"}
    await trees.close()
    assert list((tmp_path / "work").iterdir()) == []


async def test_a_build_uses_resources_that_only_the_client_has(buildx: Buildx) -> None:
    key = Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    (buildx.home / "key").write_bytes(key)
    (buildx.home / "key").chmod(0o600)
    (buildx.home / "word").write_bytes(b"pass\xffword\n")
    (buildx.home / ".docker").mkdir()
    login = {"auth": base64.b64encode(b"user:secret").decode()}
    logins = {"auths": {"near.example:5000": login, "https://index.docker.io/v1/": login}}
    (buildx.home / ".docker/config.json").write_text(json.dumps(logins))
    got: dict[str, Any] = {}

    async def ask(_request: BuildRequest, client: Client) -> None:
        got["secrets"] = [await client.secret(name) for name in ("word", "other")]
        for registry in ("near.example:5000", "docker.io", "far.example"):
            found = await client.login(registry)
            got[registry] = found and (found.username, str(found.password))
        async with client.agent("") as path:
            for _ in range(2):
                reader, writer = await asyncio.open_unix_connection(path)
                writer.write(b"\0\0\0\1\x0b")
                got["keys"] = (await reader.readexactly(9))[4:]
                writer.close()
        with pytest.raises(Exception, match="no ssh agent"):
            async with client.agent("absent"):
                pass

    await buildx("build", "--secret", "id=word,src=word", "--ssh", "default=key", ".", act=ask)
    assert got == {
        "secrets": [b"pass\xffword\n", None],
        "near.example:5000": ("user", "secret"),
        "docker.io": ("user", "secret"),
        "far.example": None,
        "keys": b"\x0c\0\0\0\1",
    }


async def test_a_build_reads_the_clients_directories(buildx: Buildx) -> None:
    context, more = buildx.home / "context", buildx.home / "more"
    for directory in (context / "kept", context / "left", more):
        directory.mkdir(parents=True)
        (directory / "ünü code").write_text("x")
    (context / os.fsdecode(b"odd\xff")).write_text("odd")
    seen: dict[str, list[str]] = {}

    def names(top: Path) -> list[str]:
        return sorted(str(path.relative_to(top)) for path in top.rglob("*") if not path.is_dir())

    async def look(request: BuildRequest, client: Client) -> None:
        assert request.contexts == {"more": "", "base": "busybox:1"}
        assert request.dockerfile == "Dockerfile"
        async with client.directory("dockerfile", only=[request.dockerfile]) as files:
            seen["dockerfile"] = names(files)
        async with client.directory("context", without=["left/ü*"]) as files:
            seen["context"] = names(files)
        async with client.directory("context", only=["kept/ünü code"]) as files:
            seen["only"] = names(files)
        async with client.directory("more") as files:
            seen["more"] = names(files)

    options = ("--build-context", "more=more", "--build-context", "base=docker-image://busybox:1", "-f", "Dockerfile")
    await buildx("build", *options, "context", act=look)
    assert seen == {
        "dockerfile": ["Dockerfile"],
        "context": ["kept/ünü code", os.fsdecode(b"odd\xff")],
        "only": ["kept/ünü code"],
        "more": ["ünü code"],
    }


async def read_page(buildx: Buildx, checkout: str, text: str, *options: str) -> str:
    """Build `CHECKOUT/web`, whose file has the same time in all checkouts. Returns what the builder finds in it."""
    page = buildx.home / checkout / "web/page"
    page.parent.mkdir(parents=True, exist_ok=True)
    page.write_text(text)
    os.utime(page, ns=(1_700_000_000_123_456_789,) * 2)
    found = []

    async def read(_request: BuildRequest, client: Client) -> None:
        async with client.directory("context") as files:
            found.append((files / "page").read_text())

    await buildx("build", "-f", "Dockerfile", *options, str(page.parent), act=read)
    return found[0]


async def test_kept_files_belong_to_one_image_name(buildx: Buildx) -> None:
    assert await read_page(buildx, "shop", "shop", "-t", "shop:1") == "shop"
    assert await read_page(buildx, "blog", "blog", "-t", "blog:1") == "blog"
    # The size and the time are the same, so the old text shows that the file was not sent again.
    assert await read_page(buildx, "shop", "SHOP", "-t", "shop:1") == "shop"
    # Outside Git, two tags may be two projects.
    assert await read_page(buildx, "shop", "SHOP", "-t", "shop:2") == "SHOP"


async def test_builds_without_a_name_keep_files_only_for_a_git_repository(buildx: Buildx) -> None:
    for checkout in ("one", "two"):
        assert await read_page(buildx, checkout, checkout) == checkout
    for checkout in ("shop", "blog"):
        git = ["git", "-C", str(buildx.home / checkout), "-c", "user.name=t", "-c", "user.email=t@example.com"]
        (buildx.home / checkout).mkdir()
        subprocess.run([*git, "init", "-q"], check=True)
        subprocess.run([*git, "commit", "-qm", "first", "--allow-empty"], check=True)
        subprocess.run([*git, "remote", "add", "origin", f"https://git.example/{checkout}.git"], check=True)
        assert await read_page(buildx, checkout, checkout) == checkout
    assert await read_page(buildx, "shop", "SHOP") == "shop"


async def test_buildx_options_reach_the_build_request(buildx: Buildx) -> None:
    asked: list[BuildRequest] = []

    async def note(request: BuildRequest, client: Client) -> None:
        asked.append(request)
        client.warn("a word of warning", line=1)

    options = (
        "--target=t --platform=linux/arm64 --build-arg=A=b,c --label=l=m --no-cache --pull --add-host=far:10.0.0.1 "
        "--ulimit=nofile=5:6 --shm-size=1m --network=none --cgroup-parent=/p --cache-from=user/image:1"
    )
    await buildx("build", *options.split(), ".", act=note)
    await buildx("build", "--no-cache-filter=one,two", ".", act=note)
    first, second = asked
    assert (first.target, first.platform, first.build_args, first.labels) == (
        "t", "linux/arm64", {"A": "b,c"}, {"l": "m"}
    )  # fmt: skip
    assert (first.no_cache, first.pull, first.extra_hosts, first.shm_size) == (True, True, ["far:10.0.0.1"], 1 << 20)
    assert [(ulimit.name, ulimit.soft, ulimit.hard) for ulimit in first.ulimits] == [("nofile", 5, 6)]
    assert (first.network_mode, first.cgroup_parent, first.cache_from) == ("none", "/p", ["user/image:1"])
    assert (second.no_cache, second.no_cache_stages, second.pull) == (False, ["one", "two"], False)


async def test_targets_that_build_on_targets(buildx: Buildx) -> None:
    """The image of the first comes back as what a name of the second stands for."""
    contexts: list[Mapping[str, str]] = []

    async def note(request: BuildRequest, _client: Client) -> None:
        contexts.append(request.contexts)

    targets = {"base": {}, "app": {"contexts": {"under": "target:base"}}, "beside": {"context": "."}}
    (buildx.home / "docker-bake.json").write_text(json.dumps({"target": targets}))
    out = await buildx("bake", "base", "app", "beside", act=note)
    assert sorted(contexts, key=len) == [{}, {}, {"under": IMAGE.id}]
    assert "error" not in out.lower()


async def test_a_build_exports_files_and_tagged_images(buildx: Buildx, images: ImageService) -> None:
    home = buildx.home
    await buildx("build", "-o", "files", ".")
    assert (home / "files/file").read_bytes() == b"content"
    assert (home / "files/sub/file").stat().st_size == 5_000_000
    assert (home / "files/second").read_bytes() == b"layer"
    await buildx("build", "-o", "type=tar,dest=all.tar", ".")
    assert (home / "all.tar").stat().st_size > 5_000_000
    for kind in ("oci", "docker"):
        await buildx("build", "-o", f"type={kind},dest={kind}.tar", "-t", "some/name:3", ".")
        assert b'"some/name:3"' in (home / f"{kind}.tar").read_bytes()
    assert images.store.index.references == {}
    await buildx("build", "-t", "one", "-t", "two:2", ".")
    assert set(images.store.index.references) == {"docker.io/library/one:latest", "docker.io/library/two:2"}


async def test_a_build_uses_an_oci_layout_directory(buildx: Buildx) -> None:
    """`tar=false` makes an OCI layout, in which the same images lie as in the archive."""
    await buildx("build", PLATFORMS, "-o", "type=oci,tar=false,dest=both", "-t", "some/name:3", ".")
    await buildx("build", "-o", "type=oci,tar=false,dest=one", ".")

    def blob(directory: str, digest: str) -> bytes:
        data = (buildx.home / directory / "blobs/sha256" / digest.removeprefix("sha256:")).read_bytes()
        assert digest_of(data) == digest
        return data

    (named,) = json.loads((buildx.home / "both/index.json").read_bytes())["manifests"]
    (single,) = json.loads((buildx.home / "one/index.json").read_bytes())["manifests"]
    images = [("one", single["digest"])]
    images += [("both", digest) for _platform, digest in platforms_of(blob("both", named["digest"]))]
    for directory, digest in images:
        manifest = json.loads(blob(directory, digest))
        for part in (manifest["config"], *manifest["layers"]):
            assert len(blob(directory, part["digest"])) == part["size"]


async def test_a_build_pushes_its_image(buildx: Buildx, images: ImageService) -> None:
    async with RegistryServer() as registry:
        registry.password = "secret"
        name = f"{registry.host}/app:1"
        with pytest.raises(AssertionError, match=r"denied|authentication|unauthorized"):
            await buildx("build", "--push", "-t", name, ".")
        (buildx.home / ".docker").mkdir(exist_ok=True)
        login = {registry.host: {"auth": base64.b64encode(b"user:secret").decode()}}
        (buildx.home / ".docker/config.json").write_text(json.dumps({"auths": login}))
        await buildx("build", "--push", "-t", name, "--metadata-file", "meta", ".")
        raw, _kind = registry.manifests["app", "1"]
        assert json.loads((buildx.home / "meta").read_text())["containerimage.digest"] == digest_of(raw)


async def test_a_push_by_digest(buildx: Buildx, images: ImageService) -> None:
    """Each runner of a CI pushes its platform so, and the last one makes an index of them. With its docker driver
    buildx refuses this by itself."""
    await buildx("create", "--use", "--driver=remote", f"unix://{buildx.home.parent}/run/control")
    async with RegistryServer() as registry:
        output, digests = f"--output=type=image,name={registry.host}/app,push-by-digest=true,push=true", []
        for options in ([], ["--provenance=true"]):
            await buildx("build", output, *options, "--metadata-file", "meta", ".")
            digests.append(json.loads((buildx.home / "meta").read_text())["containerimage.digest"])
        assert {tag for _, tag in registry.manifests} > set(digests)
        assert not [tag for _, tag in registry.manifests if not tag.startswith("sha256:")]
        assert set(images.store.index.references) == {f"{registry.host}/app@{digest}" for digest in digests}
        sources = [f"{registry.host}/app@{digest}" for digest in digests]
        await buildx("imagetools", "create", "-t", f"{registry.host}/app:1", *sources)
        assert "manifests" in json.loads(registry.manifests["app", "1"][0])
        with pytest.raises(AssertionError, match=r"can't push tagged ref .*/app:2 by digest"):
            await buildx("build", output.replace("/app", "/app:2"), ".")


async def test_a_cache_in_a_registry(buildx: Buildx) -> None:
    async with RegistryServer() as registry:

        def images_in(tag: str) -> int:
            manifest = json.loads(registry.manifests["app", tag][0])
            return len(json.loads(registry.blobs[manifest["config"]["digest"]])["shoal.images"])

        cache = f"type=registry,ref={registry.host}/app"
        await buildx("build", "--cache-to", f"{cache}:min", "--cache-to", f"{cache}:max,mode=max", ".")
        assert (images_in("min"), images_in("max")) == (1, 2)
        registry.password = "secret"
        with pytest.raises(AssertionError, match=r"denied|authentication|unauthorized"):
            await buildx("build", "--cache-to", f"{cache}:min", ".")
        assert "no cache was exported" in await buildx("build", "--cache-to", f"{cache}:min,ignore-error=true", ".")
        with pytest.raises(AssertionError, match="invalid cache export mode 'most'"):
            await buildx("build", "--cache-to", f"{cache}:min,mode=most", ".")


async def test_a_cache_in_a_directory(buildx: Buildx, images: ImageService) -> None:
    registries = Registries(images.store, RegistryConfig())
    found: list[Sequence[str] | None] = []

    async def read(request: BuildRequest, client: Client) -> None:
        ((directory, digest),) = request.client_caches.items()
        for built_image in (IMAGE, OTHER):
            await images.remove(built_image.id, force=True, prune=True)
        cache = await CacheImporter(registries).from_backend(client.open_cache_directory(directory), digest)
        found.append(cache and cache.images)
        with pytest.raises(NotFound):
            await CacheImporter(registries).from_backend(client.open_cache_directory(directory), "sha256:" + "0" * 64)

    await buildx("build", "--cache-to", "type=local,dest=cache,mode=max", ".")
    await buildx("build", "--cache-from", "type=local,src=cache", ".", act=read)
    assert found == [[IMAGE.id, OTHER.id]]
    assert (await images.store.resolve(IMAGE.id)).layers[0].joinpath("sub/file").stat().st_size == 5_000_000
    (blob,) = (path for path in (buildx.home / "cache/blobs/sha256").iterdir() if b"shoal.images" in path.read_bytes())
    blob.write_bytes(b"{}" + blob.read_bytes()[2:])
    with pytest.raises(AssertionError, match="the client has another content"):
        await buildx("build", "--cache-from", "type=local,src=cache", ".", act=read)


def platforms_of(index: bytes) -> list[tuple[str, str]]:
    return [(manifest["platform"]["architecture"], manifest["digest"]) for manifest in json.loads(index)["manifests"]]


async def test_a_push_of_several_platforms(buildx: Buildx, images: ImageService) -> None:
    async with RegistryServer() as registry:
        name = f"{registry.host}/app:1"
        await buildx("build", PLATFORMS, "--push", "-t", name, "--metadata-file", "meta", ".")
        index, kind = registry.manifests["app", "1"]
        assert kind == json.loads(index)["mediaType"] == "application/vnd.oci.image.index.v1+json"
        for (architecture, digest), made in zip(platforms_of(index), (OTHER, IMAGE), strict=True):
            manifest = json.loads(registry.manifests["app", digest][0])
            assert manifest["config"]["digest"] == made.id
            assert architecture == json.loads(registry.blobs[made.id])["architecture"]
            assert all(layer["digest"] in registry.blobs for layer in manifest["layers"])
        told = json.loads((buildx.home / "meta").read_text())
        assert told["containerimage.descriptor"] == {"mediaType": kind, "digest": digest_of(index), "size": len(index)}
        shown = {told["containerimage.digest"], told.get("containerimage.config.digest", digest_of(index))}
        assert shown == {digest_of(index)}, "--quiet and --iidfile have one of them"
        for known_as in (name, digest_of(index)):
            assert images.store.index.get(known_as) == IMAGE.id, "here the index stands for the image that runs here"
        attributes = f"type=image,push=true,name={registry.host}/app:2"
        await buildx("build", PLATFORMS, "--output", attributes, ".")
        assert registry.manifests["app", "2"] == (index, kind)
        with pytest.raises(AssertionError, match="oci-mediatypes=false is not offered for several platforms"):
            await buildx("build", PLATFORMS, "--output", f"{attributes},oci-mediatypes=false", ".")


async def test_a_multi_platform_build_exports_files_tar_oci_and_images(buildx: Buildx, images: ImageService) -> None:
    home = buildx.home
    outputs = ("-o", "files", "-o", "type=tar,dest=all.tar", "-o", "type=oci,dest=oci.tar")
    await buildx("build", PLATFORMS, *outputs, "-t", "some/name:3", ".")
    assert (home / "files/linux_arm64/file").read_bytes() == b"other"
    assert (home / "files/linux_amd64/sub/file").stat().st_size == 5_000_000
    with tarfile.open(home / "all.tar") as archive:
        assert {"linux_arm64", "linux_arm64/file", "linux_amd64/second"} <= set(archive.getnames())
    with tarfile.open(home / "oci.tar") as archive:
        found = {member.name: archive.extractfile(member) for member in archive if member.isfile()}
        data = {name: file.read() for name, file in found.items() if file is not None}
    (top,) = json.loads(data["index.json"])["manifests"]
    assert top["annotations"]["io.containerd.image.name"] == "docker.io/some/name:3"
    index = data[f"blobs/{top['digest'].replace(':', '/')}"]
    assert [architecture for architecture, _ in platforms_of(index)] == ["arm64", "amd64"]

    async def body() -> AsyncIterator[bytes]:
        yield (home / "oci.tar").read_bytes()

    assert await images.load(body(), lambda _message: None) == [IMAGE.id]
    made = {"linux/arm64": OTHER.id, "linux/amd64": IMAGE.id}
    assert images.store.index.platforms["docker.io/some/name:3"] == made
    await buildx("build", PLATFORMS, "--load", "-t", "loaded", ".")
    assert images.store.index.platforms["docker.io/library/loaded:latest"] == made


def statements_of(index: bytes, document: Callable[[str], bytes]) -> list[tuple[dict[str, Any], dict[str, Any]]]:
    """The image that each manifest of statements is about, as the index names it, and its statement. `document`:
    returns a blob or a manifest by its digest."""
    manifests = {manifest["digest"]: manifest for manifest in json.loads(index)["manifests"]}
    found = []
    for descriptor in manifests.values():
        if descriptor["platform"]["os"] != "unknown":
            continue
        assert descriptor["annotations"]["vnd.docker.reference.type"] == "attestation-manifest"
        (layer,) = json.loads(document(descriptor["digest"]))["layers"]
        statement = json.loads(document(layer["digest"]))
        assert layer["annotations"] == {"in-toto.io/predicate-type": statement["predicateType"]}
        found.append((manifests[descriptor["annotations"]["vnd.docker.reference.digest"]], statement))
    return found


async def test_a_pushed_image_has_provenance_with_its_build_arguments(buildx: Buildx) -> None:
    async with RegistryServer() as registry:

        def pushed(tag: str) -> bytes:
            return registry.manifests["app", tag][0]

        def document(digest: str) -> bytes:
            return registry.blobs[digest] if digest in registry.blobs else pushed(digest)

        name, arguments = f"{registry.host}/app", ("--build-arg=A=b", "--label=l=m", ".")
        await buildx("build", "--push", "-t", f"{name}:0", *arguments)
        assert "layers" in json.loads(pushed("0")), "nobody asked for a provenance"
        await buildx("build", "--push", "--provenance=mode=min", "-t", f"{name}:1", *arguments)
        ((image, told),) = statements_of(pushed("1"), document)
        assert image["platform"] == {"os": "linux", "architecture": "amd64"}
        escaped = name.replace(":", "%3A")
        subject = {
            "name": f"pkg:docker/{escaped}@1?platform=linux%2Famd64",
            "digest": {"sha256": image["digest"].partition(":")[2]},
        }
        assert told["subject"] == [subject]
        asked = told["predicate"]["invocation"]["parameters"]
        assert asked == {"frontend": "dockerfile.v0", "locals": [{"name": "context"}, {"name": "dockerfile"}]}
        assert told["predicate"]["metadata"]["completeness"]["parameters"] is False
        assert '"buildType":' in await buildx("imagetools", "inspect", f"{name}:1", "--format", "{{json .Provenance}}")
        await buildx(
            "build", PLATFORMS, "--push", "--provenance=version=v1,builder-id=us", "-t", f"{name}:2", *arguments
        )
        both = statements_of(pushed("2"), document)
        assert [image["platform"]["architecture"] for image, _ in both] == ["arm64", "amd64"]
        predicate = both[0][1]["predicate"]
        assert predicate["buildDefinition"]["externalParameters"]["request"]["args"] == {
            "build-arg:A": "b",
            "label:l": "m",
        }
        assert predicate["runDetails"]["builder"] == {"id": "us"}


async def test_provenance_of_exported_files_lists_their_digests(buildx: Buildx) -> None:
    await buildx("build", "--provenance=true", "--output=type=oci,dest=image.tar,name=some/name:3", ".")
    with tarfile.open(buildx.home / "image.tar") as archive:

        def document(digest: str) -> bytes:
            file = archive.extractfile("blobs/" + digest.replace(":", "/"))
            assert file is not None
            return file.read()

        index = archive.extractfile("index.json")
        assert index is not None
        (top,) = json.load(index)["manifests"]
        ((_, told),) = statements_of(document(top["digest"]), document)
        assert told["subject"][0]["name"] == "pkg:docker/some/name@3?platform=linux%2Famd64"
    await buildx("build", "--provenance=filename=from.json", "--output=out", ".")
    told = json.loads((buildx.home / "out/from.json").read_text())
    assert [subject["name"] for subject in told["subject"]] == ["file", "second", "sub/file"]
    assert told["subject"][0]["digest"]["sha256"] == hashlib.sha256(b"content").hexdigest()


@pytest.mark.parametrize(
    ("argument", "words"),
    [
        ("--attest=type=odd", 'unknown attestation type "odd"'),
        ("--provenance=mode=odd", 'invalid mode "odd"'),
        ("--provenance=version=v7", "invalid provenance SLSA version: v7"),
        ("--provenance=filename=../x", "invalid filename"),
    ],
)
async def test_impossible_attestations_are_refused(buildx: Buildx, argument: str, words: str) -> None:
    with pytest.raises(AssertionError, match=words):
        await buildx("build", argument, ".")


async def test_errors_are_reported_as_they_are(buildx: Buildx) -> None:
    async def fail(_request: BuildRequest, _client: Client) -> None:
        raise InvalidArgument("no such thing")

    # The client has two calls open, and puts words of its own before the error of the one that it hears of first.
    with pytest.raises(AssertionError, match=r"failed to (solve|run Build function): no such thing"):
        await buildx("build", ".", act=fail)
    for argument, words in (
        ("--cache-to=type=odd,dest=x", "cache export type=odd"),
        ("--build-arg=BUILDKIT_SYNTAX=some/frontend", "frontend some/frontend"),
    ):
        with pytest.raises(AssertionError, match=rf"{words}.* not offered|{words}.* only"):
            await buildx("build", argument, ".")
