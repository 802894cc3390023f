"""Names that stand for the images of several platforms: what lists show, and what goes with a name."""

import io
import os
import sqlite3
import tarfile
from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest

from api.errors import Conflict, NotFound
from api.types.build import Attestation
from tests.support.image_store import flat, put
from tests.unit.images.archives import TestImage, files
from tests.unit.images.conftest import Host
from worker.engine.images import reference as references
from worker.engine.images.model import REFERENCES, ReferenceRecord
from worker.engine.images.platforms import HOST
from worker.engine.images.service import ImageService
from worker.engine.images.store import ImageStore

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]

OWN = TestImage([files({"file": b"own"})])
OTHER = TestImage([files({"file": b"other"})], {"architecture": "s390x"})
PLATFORMS = {"linux/s390x": OTHER.id, str(HOST): OWN.id}


@pytest.fixture
async def app(store: ImageStore) -> ImageService:
    """The name `app` stands for both."""
    await put(store, OWN)
    await put(store, OTHER)
    await store.name(references.parse("app").tagged(), OWN.id, PLATFORMS)
    return ImageService(store)


def listed(images: ImageService, **filters: list[str]) -> dict[str, list[str] | None]:
    return {expression.id: expression.repo_tags for expression in images.list(filters)}


async def test_a_multi_platform_name_is_listed_once(app: ImageService) -> None:
    assert listed(app) == {OWN.id: ["app:latest"]}
    assert listed(app, dangling=["true"]) == {}
    assert (await app.store.resolve("app")).id == OWN.id


async def test_a_dangling_prune_keeps_all_platforms_of_a_tag(app: ImageService) -> None:
    assert (await app.prune({})).images_deleted is None
    assert (await app.prune({"dangling": ["false"]})).images_deleted is not None
    assert app.store.index.images == {}


async def test_removing_the_last_name_removes_all_platforms(app: ImageService, host: Host) -> None:
    store = app.store
    await store.tag("app", "second", "1")
    await store.tag(OWN.id, "own", "")
    assert store.index.platforms["docker.io/library/second:1"] == PLATFORMS
    assert flat(await store.remove("app")) == ["untagged app:latest"]
    removed = flat(await store.remove("second:1"))
    assert removed[:2] == ["untagged second:1", f"deleted {OTHER.id}"]
    assert listed(app) == {OWN.id: ["own:latest"]}
    await store.name(references.parse("app").tagged(), OWN.id, {})
    await store.remove(OWN.id, force=True)
    assert await host.files() == (set(), set())


async def test_a_platform_goes_with_its_name_only(app: ImageService) -> None:
    with pytest.raises(Conflict, match=r"cannot be forced.* - image is a platform of app:latest"):
        await app.store.remove(OTHER.id, force=True)
    await app.store.tag(OTHER.id, "other", "")
    await app.store.remove("other")
    assert OTHER.id in app.store.index.images
    assert listed(app) == {OWN.id: ["app:latest"]}


async def test_inspect_and_save_select_the_requested_platform(app: ImageService) -> None:
    assert app.inspect("app", "linux/s390x").id == OTHER.id
    assert app.inspect("app", "linux/s390x").repo_tags == ["app:latest"]
    assert app.history("app", "linux/s390x")[0].id == OTHER.id
    assert app.inspect(OWN.id, str(HOST)).id == OWN.id
    for name in ("app", OWN.id):
        with pytest.raises(NotFound, match=r"does not match the specified platform \(linux/ppc64le\)"):
            app.inspect(name, "linux/ppc64le")
    with tarfile.open(fileobj=io.BytesIO(await archive_of(app, "app", platform="linux/s390x"))) as archive:
        (entry,) = msgspec.json.decode(archive.extractfile("manifest.json").read())  # type: ignore[union-attr]
    assert (entry["Config"].rpartition("/")[2], entry["RepoTags"]) == (OTHER.id.partition(":")[2], ["app:latest"])


async def test_the_manifests_of_a_name(app: ImageService) -> None:
    (image,) = app.list({}, manifests=True)
    assert isinstance(image.manifests, list)
    platforms = [summary["ImageData"]["Platform"] for summary in image.manifests]
    assert platforms == [{"os": "linux", "architecture": architecture} for architecture in ("s390x", HOST.architecture)]
    with tarfile.open(fileobj=io.BytesIO(await archive_of(app, "app"))) as archive:
        for summary in image.manifests:
            described = summary["Descriptor"]
            assert archive.getmember(f"blobs/sha256/{described['digest'][7:]}").size == described["size"]
            assert summary["Size"]["Total"] == summary["Size"]["Content"] + summary["ImageData"]["Size"]["Unpacked"]
    await app.store.tag(OTHER.id, "other", "")
    assert app.inspect("other", manifests=True).manifests == image.manifests[:1]
    assert app.inspect("app").manifests is msgspec.UNSET


async def test_one_platform_is_removed(app: ImageService) -> None:
    await app.store.tag("app", "second", "1")
    removed = await app.remove("app", force=False, prune=True, platform="linux/s390x")
    assert removed == [], "the other name has it still"
    assert app.store.index.platforms == {"docker.io/library/second:1": PLATFORMS}
    assert listed(app) == {OWN.id: ["app:latest", "second:1"]}
    removed = await app.remove("second:1", force=False, prune=True, platform="linux/s390x")
    assert flat(removed)[0] == f"deleted {OTHER.id}"
    assert set(app.store.index.images) == {OWN.id}
    with pytest.raises(NotFound):
        await app.remove("app", force=True, prune=True, platform="linux/s390x")
    assert listed(app) == {OWN.id: ["app:latest", "second:1"]}


async def test_the_hosts_own_platform_is_removed(app: ImageService) -> None:
    await app.store.hold(OWN.id, "container")
    with pytest.raises(Conflict, match="must be forced"):
        await app.remove("app", force=False, prune=True, platform=str(HOST))
    await app.remove("app", force=True, prune=True, platform=str(HOST))
    assert listed(app) == {OTHER.id: ["app:latest"]}
    assert (await app.store.resolve(OWN.id)).id == OWN.id, "its container can still start"


async def test_moving_a_tag_leaves_its_platform_images_dangling(app: ImageService) -> None:
    await put(app.store, TestImage([files({"new": b""})]), "app")
    assert app.store.index.platforms == {}
    assert len(listed(app, dangling=["true"])) == 2


async def test_platforms_of_a_name_survive_a_restart(app: ImageService, host: Host) -> None:
    await host.shut()
    assert (await host.open()).index.platforms == {"docker.io/library/app:latest": PLATFORMS}
    (host.root / "blobs/sha256" / OTHER.id.removeprefix("sha256:")).unlink()
    await host.shut()
    store = await host.open()
    assert store.index.platforms == {}, "a damaged image is no platform"
    assert (await store.resolve("app")).id == OWN.id


async def test_records_of_the_last_release(app: ImageService, host: Host) -> None:
    """Names of a single platform are kept as they always were."""
    await app.store.tag(OWN.id, "own", "")
    with sqlite3.connect(host.root / "engine.db") as database:
        found = database.execute("SELECT key, value FROM record WHERE kind=?", [REFERENCES])
        rows = {key: msgspec.msgpack.decode(value) for key, value in found}
    database.close()
    assert rows["docker.io/library/own:latest"] == {"image": OWN.id}
    assert msgspec.convert({"image": OWN.id}, ReferenceRecord) == ReferenceRecord(image=OWN.id)


async def archive_of(images: ImageService, *wanted: str, layout: bool = True, platform: str = "") -> bytes:
    return b"".join([piece async for piece in images.save(wanted, layout=layout, only=[platform] if platform else [])])


async def test_a_multi_platform_image_is_saved_and_loaded(app: ImageService) -> None:
    await app.store.tag(OWN.id, "own", "")
    archive, older = await archive_of(app, "app", "own"), await archive_of(app, "app", layout=False)
    for name in ("app", "own"):
        await app.store.remove(name)
    assert app.store.index.images == {}
    said: list[dict[str, Any]] = []

    async def body(data: bytes) -> AsyncIterator[bytes]:
        yield data

    assert await app.load(body(archive), said.append) == [OWN.id, OWN.id]
    streams = [message["stream"] for message in said if "stream" in message]
    assert streams == ["Loaded image: app:latest\n", "Loaded image: own:latest\n"]
    assert app.store.index.platforms == {"docker.io/library/app:latest": PLATFORMS}
    assert await archive_of(app, "app", "own") == archive
    await app.load(body(older), said.append)
    assert app.store.index.platforms == {}, "the archive of API 1.24 has one platform"


async def test_an_archive_that_lacks_platforms(app: ImageService) -> None:
    """As saved by an engine that has fetched only some of them."""
    archive = await archive_of(app, "app")
    await app.store.remove("app")
    members = {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as source:
        for member in source:
            file = source.extractfile(member)
            members[member.name] = file.read() if file is not None else None
    manifests = {name for name, data in members.items() if data and OWN.id.encode() in data and b'"layers"' in data}
    kept = {name: data for name, data in members.items() if data is not None and name not in manifests}

    async def body() -> AsyncIterator[bytes]:
        yield files({name: data for name, data in kept.items() if name != "manifest.json"})

    assert await app.load(body(), lambda _message: None) == [OTHER.id]
    assert listed(app) == {OTHER.id: ["app:latest"]}


async def test_attestations_stay_as_long_as_a_name_needs_them(store: ImageStore, host: Host) -> None:
    await put(store, OWN)
    told = {OWN.id: [Attestation("kind", b'{"seen": 1}', "a.json")]}
    await store.name(references.parse("app").tagged(), OWN.id, {}, told)
    await store.tag("app", "second", "1")
    await store.remove("app")

    async def kept(store: ImageStore) -> object:
        return (
            await store.statements.load_tag_target(store.index.get_reference("docker.io/library/second:1"))
        ).attestations

    assert await kept(store) == told
    await host.shut()
    again = await host.open()
    assert await kept(again) == told, "after a restart"
    await again.tag(OWN.id, "second", "1")
    assert await kept(again) == {}
    await again.remove(OWN.id, force=True)
    assert await host.files() == (set(), set())
