"""Images that came with an index go with the same index."""

import io
import json
import os
import tarfile
from typing import Any

import pytest
from aiohttp import web

from api.types.build import Attestation
from tests.support.image_archives import docker_archive
from tests.unit.images.archives import TestImage, digest_of, files, stream
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.files import limits
from worker.engine.images import reference as references
from worker.engine.images.attestations import attach
from worker.engine.images.platforms import HOST, parse_platform
from worker.engine.images.progress import ignore_progress
from worker.engine.images.service import ImageService
from worker.engine.registry.registries import Registries

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]

INDEX = "application/vnd.oci.image.index.v1+json"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
OWN = TestImage([files({"file": b"own"})])
OTHER = TestImage([files({"file": b"other"})], {"architecture": "s390x"})
TOLD = Attestation("https://slsa.dev/provenance/v0.2", b'{"builder":{"id":"us"}}', "")


@pytest.fixture
def images(host: Host) -> ImageService:
    return ImageService(host.store)


def publish(registry: RegistryServer, name: str, *images: TestImage, told: bool = True) -> bytes:
    """An index as BuildKit writes it, with fields and spaces that nobody else would write."""
    entries: list[Any] = []
    attached: list[Any] = []
    for image in images:
        digest, platform = registry.add(name, "x", image), json.loads(image.config)["architecture"]
        where = {"architecture": platform, "os": "linux"}
        kind = registry.manifests[name, digest][1]
        size = len(image.manifest())
        entries.append({"mediaType": kind, "digest": digest, "size": size, "platform": where, "urls": []})
        if told:
            more = attach(digest, [references.parse("some/name:1")], parse_platform(f"linux/{platform}"), [TOLD])
            registry.blobs |= more.blobs
            registry.add_manifest(name, "x", more.manifest, MANIFEST)
            attached.append(more.entry)
    raw = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": [*entries, *attached]}, indent=3).encode()
    registry.add_manifest(name, "1", raw, INDEX)
    return raw


async def copied(registries: Registries, images: ImageService, registry: RegistryServer) -> bytes:
    """What a push of `app:1` by another name writes."""
    await images.tag(f"{registry.host}/app:1", f"{registry.host}/copy", "1")
    await registries.push(f"{registry.host}/copy", "1", None, ignore_progress)
    return registry.manifests["copy", "1"][0]


def predicates(registry: RegistryServer, index: bytes) -> list[tuple[str, Any]]:
    """For each statement the manifest that it is about, and what it says."""
    found = []
    for entry in json.loads(index)["manifests"]:
        if entry["platform"]["os"] == "unknown":
            for layer in json.loads(registry.manifests["copy", entry["digest"]][0])["layers"]:
                statement = json.loads(registry.blobs[layer["digest"]])
                subject = "sha256:" + statement["subject"][0]["digest"]["sha256"]
                assert subject == entry["annotations"]["vnd.docker.reference.digest"]
                found.append((subject, statement["predicate"]))
    return found


async def test_the_same_index_after_a_pull(
    host: Host, images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    index = publish(registry, "app", OWN)
    await registries.pull(f"{registry.host}/app:1")
    await host.shut()
    store = await host.open()
    again = ImageService(store)
    assert await copied(Registries(store, registries.config), again, registry) == index
    for name in ("app", "copy"):
        await again.remove(f"{registry.host}/{name}:1", force=False, prune=True)
    assert await host.files() == (set(), set())


async def test_the_same_index_from_an_archive(
    host: Host, images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    index = publish(registry, "app", OWN)
    await registries.pull(f"{registry.host}/app:1")
    archive = b"".join([piece async for piece in images.save([f"{registry.host}/app:1"], layout=True)])
    await images.remove(f"{registry.host}/app:1", force=False, prune=True)
    with tarfile.open(fileobj=io.BytesIO(archive)) as members:
        file = members.extractfile("index.json")
        assert file is not None
        assert [manifest["digest"] for manifest in json.load(file)["manifests"]] == [digest_of(index)]
    await images.load(stream(archive), ignore_progress)
    assert await copied(registries, images, registry) == index


async def test_an_index_of_several_platforms(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    index = publish(registry, "app", OWN, OTHER, told=False)
    name = f"{registry.host}/app:1"
    await registries.pull(name)
    assert await copied(registries, images, registry) == OWN.manifest(), "the image that is here, as it came"
    await registries.pull(name, platform=parse_platform("linux/s390x"))
    assert await copied(registries, images, registry) == index
    await images.remove(name, force=False, prune=True, platform="linux/s390x")
    assert await copied(registries, images, registry) == OWN.manifest()


async def test_a_pull_keeps_only_the_attestations_of_its_platform(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    index = json.loads(publish(registry, "app", OTHER, OWN))
    await registries.pull(f"{registry.host}/app:1")
    written = await copied(registries, images, registry)
    assert json.loads(written)["manifests"] == [index["manifests"][1], index["manifests"][3]]


async def test_a_layer_in_another_compression(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    """The image's manifest is another one then, and the statements are about this one."""
    await images.load(stream(docker_archive(OWN, "old:1")), ignore_progress)
    publish(registry, "app", OWN)
    for blob in OWN.blobs():
        del registry.blobs[digest_of(blob)]
    await registries.pull(f"{registry.host}/app:1")
    written = await copied(registries, images, registry)
    own = json.loads(written)["manifests"][0]["digest"]
    assert predicates(registry, written) == [(own, {"builder": {"id": "us"}})]


async def test_an_image_comes_without_statements_that_are_gone(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    publish(registry, "app", OWN)
    told = json.loads(registry.manifests["app", "1"][0])["manifests"][1]["digest"]

    def fault(request: web.Request, _seen: int) -> web.Response | None:
        return web.Response(status=404) if told in request.path else None

    registry.fault = fault
    assert await registries.pull(f"{registry.host}/app:1") == OWN.id
    registry.fault = None
    assert await copied(registries, images, registry) == OWN.manifest()


async def test_attestations_beyond_the_limit_are_dropped(
    images: ImageService, registries: Registries, registry: RegistryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    publish(registry, "app", OWN)
    name = f"{registry.host}/app:1"
    await registries.pull(name)
    archive = b"".join([piece async for piece in images.save([name], layout=True)])
    monkeypatch.setattr(limits, "STATEMENTS_MAX", 100)
    for way in ("pull", "load"):
        await images.remove(name, force=False, prune=True)
        await (registries.pull(name) if way == "pull" else images.load(stream(archive), ignore_progress))
        assert await copied(registries, images, registry) == OWN.manifest(), way


async def test_statements_of_a_build_in_an_archive(
    host: Host, images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    name = f"{registry.host}/app:1"
    await images.load(stream(docker_archive(OWN, "old:1")), ignore_progress)
    await host.store.name(references.parse(name), OWN.id, {}, {OWN.id: [TOLD]})
    archive = b"".join([piece async for piece in images.save([name], layout=True)])
    for reference in (name, "old:1"):
        await images.remove(reference, force=False, prune=True)
    await images.load(stream(archive), ignore_progress)
    written = await copied(registries, images, registry)
    (entry, _) = json.loads(written)["manifests"]
    assert entry["platform"] == {"architecture": HOST.architecture, "os": "linux"}
    assert predicates(registry, written) == [(entry["digest"], {"builder": {"id": "us"}})]


async def test_pulling_an_image_without_attestations_takes_five_requests(
    registries: Registries, registry: RegistryServer
) -> None:
    publish(registry, "app", OWN, OTHER, told=False)
    registry.requests.clear()
    await registries.pull(f"{registry.host}/app:1")
    assert len(registry.requests) == 5, "HEAD, index, manifest, configuration, layer"
