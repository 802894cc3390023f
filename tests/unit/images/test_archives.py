"""Load, save and import."""

import asyncio
import gzip
import io
import json
import os
import tarfile
from typing import Any

import pytest

from api.errors import InvalidArgument, NotFound
from tests.support.image_archives import Messages, docker_archive
from tests.unit.images.archives import TestImage, digest_of, files, member, stream, tar, two_layers
from tests.unit.images.conftest import Host
from worker.engine.files import limits
from worker.engine.images.progress import PENDING_MAX, Feed, Message, Report, format_bar, human_size, run_with_progress
from worker.engine.images.service import ImageService

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]


@pytest.fixture
def service(host: Host) -> ImageService:
    return ImageService(host.store)


def oci_archive(image: TestImage, name: str) -> bytes:
    raw = image.manifest()
    entry = {
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "digest": digest_of(raw),
        "size": len(raw),
        "annotations": {"io.containerd.image.name": name},
    }
    blobs = {f"blobs/sha256/{digest_of(data)[7:]}": data for data in (raw, image.config, *image.blobs())}
    index = json.dumps({"schemaVersion": 2, "manifests": [entry]}).encode()
    return files({"oci-layout": b"{}", "index.json": index, **blobs})


async def save(service: ImageService, *wanted: str) -> bytes:
    return b"".join([piece async for piece in service.save(wanted)])


@pytest.mark.parametrize("compressed", [False, True])
async def test_load_a_docker_archive(host: Host, service: ImageService, compressed: bool) -> None:
    image = two_layers()
    archive = docker_archive(image, "app:v1", "app:v2")
    messages = Messages()
    loaded = await service.load(stream(gzip.compress(archive) if compressed else archive), messages.append)
    assert loaded == [image.id]
    assert messages.streams() == ["Loaded image: app:v1\n", "Loaded image: app:v2\n"]
    assert any(message.get("status") == "Loading layer" for message in messages)
    assert (await host.store.resolve("app:v2")).id == image.id
    assert host.events.actions() == ["load"]


async def test_quiet_load_of_an_untagged_image(service: ImageService) -> None:
    image = two_layers()
    messages = Messages()
    await service.load(stream(docker_archive(image)), messages.append, quiet=True)
    assert messages == [{"stream": f"Loaded image ID: {image.id}\n"}]


async def test_load_an_oci_layout(host: Host, service: ImageService) -> None:
    image = two_layers()
    messages = Messages()
    await service.load(stream(oci_archive(image, "docker.io/library/app:v1")), messages.append)
    assert messages.streams() == ["Loaded image: app:v1\n"]
    assert (await host.store.resolve("app:v1")).id == image.id


async def test_layers_may_be_links(host: Host, service: ImageService) -> None:
    image = TestImage([files({"a": b"1"}), files({"a": b"1"})])
    manifest = [{"Config": "c.json", "RepoTags": ["app:1"], "Layers": ["0/layer.tar", "1/layer.tar"]}]
    archive = tar(
        member("0/layer.tar", image.layers[0]),
        member("1/layer.tar", type=tarfile.SYMTYPE, linkname="../0/layer.tar"),
        member("c.json", image.config),
        member("manifest.json", json.dumps(manifest).encode()),
    )
    await service.load(stream(archive), Messages().append)
    assert len((await host.store.resolve("app:1")).layers) == 2


async def test_saved_images_load_into_another_store(host: Host, service: ImageService, tmp_path: Any) -> None:
    image = two_layers()
    second = TestImage([image.layers[0], files({"c": b"3"})])
    await service.load(stream(docker_archive(image, "app:1", "other:x")), Messages().append)
    await service.load(stream(docker_archive(second, "app:2")), Messages().append)
    archive = await save(service, "app", image.id)
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        saved = set(opened.getnames())
        manifest = json.load(opened.extractfile("manifest.json") or io.BytesIO())
        repositories = json.load(opened.extractfile("repositories") or io.BytesIO())
    assert {one: tag for entry in manifest for one, tag in [(entry["Config"], entry["RepoTags"])]} == {
        image.id[7:] + ".json": ["app:1"],
        second.id[7:] + ".json": ["app:2"],
    }
    assert set(repositories) == {"app"}
    assert set(repositories["app"]) == {"1", "2"}
    top = repositories["app"]["1"]
    assert {f"{top}/VERSION", f"{top}/json", f"{top}/layer.tar"} <= saved
    assert len([name for name in saved if name.endswith("/layer.tar")]) == 3  # the shared one once
    other = Host(tmp_path / "other")
    await other.open()
    loaded = await ImageService(other.store).load(stream(archive), Messages().append)
    await other.shut()
    assert set(loaded) == {image.id, second.id}


async def test_save_writes_the_current_archive_format(host: Host, service: ImageService, tmp_path: Any) -> None:
    """Its two descriptions say the same, and either is enough to load it."""
    image = two_layers()
    second = TestImage([image.layers[0], files({"c": b"3"})])
    await service.load(stream(docker_archive(image, "app:1", "other:x")), Messages().append)
    await service.load(stream(docker_archive(second)), Messages().append)
    archive = b"".join([piece async for piece in service.save(["app:1", "other:x", second.id], layout=True)])
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        content = {one.name: (opened.extractfile(one) or io.BytesIO()).read() for one in opened if one.isfile()}
    blobs = {"sha256:" + name[13:]: data for name, data in content.items() if name.startswith("blobs/sha256/")}
    assert all(digest_of(data) == digest for digest, data in blobs.items())
    assert len(blobs) == 3 + 2 + 2  # layers, configurations, manifests
    for number, description in enumerate(("manifest.json", "index.json")):
        other = Host(tmp_path / str(number))
        await other.open()
        one_of_them = {name: data for name, data in content.items() if name == description or name.startswith("blobs")}
        await ImageService(other.store).load(stream(files(one_of_them)), Messages().append)
        references = [str(name) for name in other.store.index.references_of(image.id)]
        assert references == ["docker.io/library/app:1", "docker.io/library/other:x"]
        assert second.id in other.store.index.images
        await other.shut()


async def test_saving_by_id_names_nothing(service: ImageService) -> None:
    image = two_layers()
    await service.load(stream(docker_archive(image, "app:1")), Messages().append)
    with tarfile.open(fileobj=io.BytesIO(await save(service, image.id))) as opened:
        assert "repositories" not in opened.getnames()


async def test_saving_an_unknown_image_fails(service: ImageService) -> None:
    with pytest.raises(NotFound, match=r"No such image: nope$"):
        await save(service, "nope")


class TestBadArchives:
    async def refused(self, host: Host, service: ImageService, archive: bytes, match: str) -> None:
        with pytest.raises(InvalidArgument, match=match):
            await service.load(stream(archive), Messages().append)
        assert await host.files() == (set(), set())
        assert not host.store.pins

    async def test_load_refuses_data_that_is_not_an_archive(self, host: Host, service: ImageService) -> None:
        await self.refused(host, service, b"", "neither manifest.json nor index.json")
        await self.refused(host, service, b"nonsense" * 200, "invalid tar header")

    async def test_load_refuses_a_truncated_archive(self, host: Host, service: ImageService) -> None:
        archive = docker_archive(two_layers(), "app:1")
        await self.refused(host, service, archive[:3000], "unexpected end of archive")
        await self.refused(host, service, gzip.compress(archive)[:-20], "damaged")

    async def test_load_refuses_a_missing_layer(self, host: Host, service: ImageService) -> None:
        image = two_layers()
        manifest = json.dumps([{"Config": "c", "RepoTags": None, "Layers": ["x", "y"]}]).encode()
        await self.refused(host, service, files({"c": image.config, "manifest.json": manifest}), "'x' is missing")

    async def test_load_refuses_wrong_layers(self, host: Host, service: ImageService) -> None:
        image = two_layers()
        other = TestImage([files({"evil": b""}), files({"b": b""})])
        manifest = json.dumps([{"Config": "c", "RepoTags": None, "Layers": ["x", "y"]}]).encode()
        content = {"c": image.config, "x": other.layers[0], "y": other.layers[1], "manifest.json": manifest}
        await self.refused(host, service, files(content), "diff id")

    async def test_a_wrong_type_names_the_field(self, host: Host, service: ImageService) -> None:
        await self.refused(host, service, files({"manifest.json": b'[{"Config": 1, "Layers": []}]'}), "Config")

    async def test_one_configuration_for_a_large_number_of_images(
        self, host: Host, service: ImageService, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """Such an archive is small, and its images would fill the memory."""
        monkeypatch.setattr(limits, "METADATA_MAX", 100_000)
        image = TestImage([files({"a": b""})], {"author": "x" * 10_000})
        manifest = json.dumps([{"Config": "c", "RepoTags": None, "Layers": ["x"]}] * 10).encode()
        archive = files({"c": image.config, "x": image.layers[0], "manifest.json": manifest})
        await self.refused(host, service, archive, "have more than")

    async def test_load_refuses_circular_links(self, host: Host, service: ImageService) -> None:
        archive = tar(
            member("manifest.json", type=tarfile.SYMTYPE, linkname="b"),
            member("b", type=tarfile.SYMTYPE, linkname="manifest.json"),
        )
        await self.refused(host, service, archive, "too many links")


def test_the_progress_bar_shows_share_and_sizes() -> None:
    assert format_bar(0, 100) == "[>" + " " * 49 + "]  0B/100B"
    assert format_bar(50, 100) == "[" + "=" * 25 + ">" + " " * 24 + "]  50B/100B"
    assert format_bar(100, 100) == "[" + "=" * 50 + "]  100B/100B"
    assert format_bar(5, 0) == "5B"
    assert human_size(32_768) == "32.77kB"


async def test_a_slow_client_makes_an_endless_worker_wait() -> None:
    taken: list[Message] = []
    reported = 0

    async def work(report: Report) -> None:
        nonlocal reported
        assert isinstance(report, Feed)
        while len(taken) < 3:
            report({"stream": "x"})
            reported += 1
            await report.drain()

    async def send(message: Message) -> None:
        taken.append(message)
        for _ in range(5 * PENDING_MAX if len(taken) < 4 else 0):
            await asyncio.sleep(0)

    await run_with_progress(work, send)
    assert len(taken) == reported, "all of it was sent"
    assert PENDING_MAX <= reported <= PENDING_MAX + 4


def without_first_layer(image: TestImage, name: str) -> bytes:
    manifest = [{"Config": "config.json", "RepoTags": ["squashed:1"], "Layers": [name, "top.tar"]}]
    content = {"top.tar": image.layers[1], "config.json": image.config}
    return files(content | {"manifest.json": json.dumps(manifest).encode()})


@pytest.mark.parametrize("name", ["base.tar", ""])
async def test_an_archive_may_omit_only_a_layer_that_the_daemon_has(host: Host, service: ImageService, name) -> None:
    base = two_layers()
    image = TestImage([base.layers[0], files({"c": b"3"})])
    with pytest.raises(InvalidArgument, match=f"{name!r} is missing"):
        await service.load(stream(without_first_layer(image, name)), Messages().append)
    assert not host.store.index.images
    await service.load(stream(docker_archive(base)), Messages().append)
    assert await service.load(stream(without_first_layer(image, name)), Messages().append) == [image.id]
    lower, upper = (await host.store.resolve("squashed:1")).layers
    assert lower == (await host.store.resolve(base.id)).layers[0]
    assert (upper / "c").read_bytes() == b"3"
