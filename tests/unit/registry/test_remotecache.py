"""Build caches in registries: what goes there comes back, and nothing of it gets a name."""

import base64
import json
import os
from contextlib import AsyncExitStack

import pytest

from api.errors import InvalidArgument, NotFound
from tests.support.image_store import put
from tests.support.remotecache import STEPS, silent
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.files import limits
from worker.engine.images.manifest import Manifest
from worker.engine.registry.registries import Registries
from worker.engine.remotecache.chains import Key, Link, Record, Result
from worker.engine.remotecache.exporter import CacheExporter
from worker.engine.remotecache.importer import CacheImporter
from worker.engine.remotecache.manifest import (
    CACHE_CONFIG,
    INLINE,
    KnownLayer,
    KnownSteps,
    MadeStep,
    images_of,
    read_config,
    steps_of,
    steps_within,
    with_steps,
)

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]


async def test_a_cache_survives_export_and_import(
    host: Host, registries: Registries, registry: RegistryServer, stack: AsyncExitStack
) -> None:
    name, index = f"{registry.host}/app:cache", host.store.index
    made = [await put(host.store, image) for image in STEPS]
    base = Key("sha256:base")
    steps = [
        MadeStep(Key(f"sha256:{number}", [[Link(base)]]), index.images[image].chains[-1], "2021-02-03T04:05:06Z")
        for number, image in enumerate(made[:2])
    ]
    await CacheExporter(registries).to_registry(
        name, made, None, silent, [*steps, MadeStep(Key("sha256:gone"), "sha256:gone", "")]
    )
    manifest = json.loads(registry.manifests["app", "cache"][0])
    assert manifest["config"]["mediaType"] == CACHE_CONFIG
    assert len(manifest["layers"]) == 3, "a common layer goes once"
    config = json.loads(registry.blobs[manifest["config"]["digest"]])
    assert [layer.get("parent", 0) for layer in config["layers"]] == [-1, 0, 0]
    assert len(config["records"]) == 3, "the base, and the steps whose layers are there"
    assert index.references == {}
    for image in made:
        await host.store.remove(image)
    registry.tokens_needed = True
    cache = await CacheImporter(registries).from_registry(name, None, silent, stack)
    assert cache is not None
    assert cache.images == made
    assert (list(index.images), index.references) == (made, {})
    assert (await host.store.resolve(made[1])).layers[1].joinpath("other").read_bytes() == b"other"
    for image in made:
        await host.store.remove(image)
    files = cache.steps.find(steps[1].key)
    assert files is not None
    async with host.store.ingest() as ingestion:
        await CacheImporter(registries).fetch_layers(cache.steps, files, ingestion)
        assert [layer.chain for layer in ingestion.layers][-1] == steps[1].chain
    assert registry.requests.count("GET /token repository:app:pull") == 1, "a build logs in once"


async def test_a_manifest_that_is_not_a_cache(
    host: Host, registries: Registries, registry: RegistryServer, stack: AsyncExitStack
) -> None:
    registry.add("app", "v1", STEPS[0])
    assert await CacheImporter(registries).from_registry(f"{registry.host}/app:v1", None, silent, stack) is None
    with pytest.raises(NotFound):
        await CacheImporter(registries).from_registry(f"{registry.host}/app:absent", None, silent, stack)
    with pytest.raises(NotFound):
        await CacheExporter(registries).to_registry(f"{registry.host}/app:cache", ["sha256:" + "0" * 64], None, silent)


def read(config: bytes) -> None:
    """Read a cache without layers."""
    found = read_config(config)
    images_of(Manifest(), found)
    steps_of(Manifest(), found, RegistryServer())  # type: ignore[arg-type]


def test_malformed_or_oversized_cache_configs_are_refused() -> None:
    read(b'{"records":[{"digest":"sha256:2","inputs":[[{"link":0}]]}]}')
    for wrong in (
        b"[]",
        b'{"shoal.images":[{"config":"e30=","layers":[0]}]}',
        b'{"shoal.images":[{"config":1}]}',
        b'{"layers":[{"blob":"sha256:1","parent":-1}]}',
        b'{"records":[{"digest":"sha256:2","inputs":[[{"link":1}]]}]}',
    ):
        with pytest.raises(InvalidArgument, match="invalid build cache"):
            read(wrong)
    many = ",".join(['{"config":"e30=","layers":[]}'] * (limits.CACHED_IMAGES_MAX + 1))
    with pytest.raises(InvalidArgument, match="more than 10000 images"):
        read(b'{"shoal.images":[%s]}' % many.encode())


def test_a_cache_within_an_image() -> None:
    key = Key("sha256:2", [[Link(Key("sha256:1"))]])
    config = b'{"rootfs":{"type":"layers","diff_ids":["sha256:a","sha256:b"]},"odd":1}'
    assert steps_within(config) is None
    told = with_steps(config, ["chain-a", "chain-b"], [MadeStep(key, "chain-b", "2021-02-03T04:05:06Z")])
    assert json.loads(told)["odd"] == 1
    steps = steps_within(told)
    assert steps is not None
    found = steps.find(key)
    assert found is not None
    assert [layer.diff_id for layer in found.layers] == ["sha256:a", "sha256:b"]
    for wrong in ("!", base64.b64encode(b"{}").decode()):
        with pytest.raises(InvalidArgument, match="invalid build cache"):
            steps_within(json.dumps({**json.loads(config), INLINE: wrong}).encode())
    loop = [KnownLayer("sha256:a", None, 1), KnownLayer("sha256:b", None, 0)]
    with pytest.raises(InvalidArgument, match="a layer is missing"):
        KnownSteps([Record(key.digest, [Result(0)])], loop).find(Key("sha256:2"))
