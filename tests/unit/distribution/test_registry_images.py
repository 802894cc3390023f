"""Nodes ask each other for the layers of a registry's images."""

import asyncio
import json
import os

import pytest
from aiohttp import web

from api.errors import NotFound, Upstream
from api.types.auth import AuthConfig
from tests.unit.distribution.cluster import Cluster
from tests.unit.images.archives import TestImage, digest_of, files
from tests.unit.registry.server import RegistryServer
from worker.engine.images.manifest import DOCKER_LIST, DOCKER_MANIFEST
from worker.engine.images.platforms import HOST

pytestmark = pytest.mark.root
IMAGE = TestImage([files({"base": os.urandom(1 << 20)}), files({"app": b"1"})], {"architecture": HOST.architecture})
OTHER = TestImage([files({"other": b"1"})], {"architecture": HOST.architecture})


def downloads(registry: RegistryServer) -> list[int]:
    return [sum(digest_of(blob) in line for line in registry.requests) for blob in IMAGE.blobs()]


def go_down(registry: RegistryServer, status: int = 503) -> None:
    registry.fault = lambda request, seen: web.Response(status=status)


def publish(registry: RegistryServer, form: str) -> str:
    digest = registry.add("app", "v1", IMAGE)
    if form == "index":
        platform = {"os": "linux", "architecture": HOST.architecture}
        entry = {"mediaType": DOCKER_MANIFEST, "digest": digest, "size": len(IMAGE.manifest()), "platform": platform}
        index = json.dumps({"schemaVersion": 2, "mediaType": DOCKER_LIST, "manifests": [entry]}).encode()
        digest = registry.add_manifest("app", "v1", index, DOCKER_LIST)
    return f"{registry.host}/app:v1" + ("" if form == "tag" else f"@{digest}")


async def test_ten_nodes_download_each_layer_from_the_registry_once(cluster: Cluster, registry: RegistryServer) -> None:
    members = await cluster.add("m1", *(f"w{number}" for number in range(9)))
    name = publish(registry, "manifest")
    cluster.deploy(name, None, *members)
    await asyncio.gather(*(member.source.pull_missing(name, None) for member in members))
    assert {(await member.store.resolve(name)).id for member in members} == {IMAGE.id}
    assert downloads(registry) == [1, 1]


async def test_the_node_that_pushed_an_image_causes_no_failed_transfer(
    cluster: Cluster, registry: RegistryServer, caplog: pytest.LogCaptureFixture
) -> None:
    m1, *workers = await cluster.add("m1", "w1", "w2", "w3")
    name = publish(registry, "tag")
    await m1.build(name, IMAGE)
    await m1.registries.pull(name)  # as after a push, it has the digest and keeps its uncompressed layers
    cluster.deploy(name, None, *workers)
    await asyncio.gather(*(worker.source.pull_missing(name, None) for worker in workers))
    assert downloads(registry) == [1, 1]
    assert "failed to fetch" not in caplog.text


async def test_a_corrupt_layer_from_a_node_is_pulled_from_the_registry(
    cluster: Cluster, registry: RegistryServer
) -> None:
    m1, w1 = await cluster.add("m1", "w1")
    name = publish(registry, "tag")
    await m1.registries.pull(name)
    blob = IMAGE.blobs()[0]
    m1.store.blobs.path(digest_of(blob)).write_bytes(bytes(len(blob)))
    cluster.deploy(name, None, w1)
    await w1.source.pull_missing(name, None)
    assert downloads(registry)[0] == 2
    assert w1.store.blobs.read(digest_of(blob)) == blob
    assert await w1.files() == await m1.files()


@pytest.mark.parametrize("form", ["tag", "manifest", "index"])
async def test_a_replacement_gets_its_image_while_the_registry_is_down(
    cluster: Cluster, registry: RegistryServer, form: str
) -> None:
    w1, w2, w3 = await cluster.add("w1", "w2", "w3")
    name = publish(registry, form)
    cluster.deploy(name, None, w1)
    await w1.source.pull_missing(name, None)
    go_down(registry)
    for old, new in ((w1, w2), (w2, w3)):
        cluster.deploy(name, None, new, ran=(old,))
        await new.source.pull_missing(name, None)
        assert (await new.store.resolve(name)).id == IMAGE.id
        await old.store.remove(IMAGE.id, force=True)


async def test_the_refusal_of_a_registry_is_not_bypassed_through_peers(
    cluster: Cluster, registry: RegistryServer
) -> None:
    m1, w1 = await cluster.add("m1", "w1")
    name = publish(registry, "manifest")
    await m1.registries.pull(name)
    go_down(registry, 403)
    cluster.deploy(name, None, w1)
    with pytest.raises(NotFound, match="pull access denied"):
        await w1.source.pull_missing(name, None)


async def test_other_nodes_provide_a_digest_once_the_login_has_expired(
    cluster: Cluster, registry: RegistryServer
) -> None:
    m1, w1 = await cluster.add("m1", "w1")
    name, login = publish(registry, "manifest"), AuthConfig(username="AWS", password="expired")
    tag = name.partition("@")[0]
    for reference in (name, tag):
        await m1.registries.pull(reference)
        cluster.deploy(reference, None, w1)
    go_down(registry, 403)
    with pytest.raises(NotFound, match="pull access denied"):
        await w1.source.pull_missing(tag, login)
    await w1.source.pull_missing(name, login)
    assert (await w1.store.resolve(name)).id == IMAGE.id


@pytest.mark.parametrize("manifest", [b"", IMAGE.manifest()])
async def test_a_worker_cannot_pass_off_another_image_under_a_digest(
    cluster: Cluster, registry: RegistryServer, manifest: bytes
) -> None:
    w1, w2 = await cluster.add("w1", "w2")
    name = publish(registry, "manifest")
    await w1.build("other", OTHER)
    w1.store.index.references[name.replace(":v1", "")] = OTHER.id
    await w1.store.update_record(OTHER.id, manifest=manifest)
    go_down(registry)
    cluster.deploy(name, None, w2, ran=(w1,))
    with pytest.raises(Upstream):
        await w2.source.pull_missing(name, None)
    assert await w2.files() == (set(), set())
