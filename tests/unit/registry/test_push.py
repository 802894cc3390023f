"""Pushing to a registry: what arrives can be pulled again."""

import os
from typing import Any

import pytest
from aiohttp import web

from api.errors import NotFound, Upstream
from api.types.auth import AuthConfig
from tests.support.image_archives import docker_archive
from tests.unit.images.archives import TestImage, digest_of, files, stream, two_layers
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.images.service import ImageService
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]


@pytest.fixture
def images(host: Host) -> ImageService:
    return ImageService(host.store)


async def load(images: ImageService, image: TestImage, *names: str) -> None:
    await images.load(stream(docker_archive(image, *names)), lambda _message: None)


@pytest.mark.promise("images.push.b1", "images.push.b2", "images.push.b3", "images.push.b5", "images.push.query.tag")
async def test_a_pushed_image_can_be_pulled(
    host: Host, images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    image = two_layers()
    name = f"{registry.host}/team/app"
    await load(images, image, f"{name}:v1")
    messages: list[dict[str, Any]] = []
    before = await host.files()
    await registries.push(name, "v1", None, messages.append)
    assert await host.files() == before  # the compressed layers are not kept
    digest = digest_of(registry.manifests["team/app", "v1"][0])
    statuses = [message.get("status") for message in messages]
    assert statuses[0] == f"The push refers to repository [{name}]"
    assert statuses.count("Pushed") == 2
    assert f"v1: digest: {digest} size: {len(registry.manifests['team/app', 'v1'][0])}" in statuses
    assert messages[-1]["aux"]["Digest"] == digest
    assert images.inspect(image.id).repo_digests == [f"{name}@{digest}"]
    assert host.events.seen[-1][:3] == ("image", "push", f"{name}:v1")
    await images.remove(f"{name}:v1", force=False, prune=True)
    assert await host.files() == (set(), set())
    assert await registries.pull(f"{name}:v1") == image.id


async def test_existing_blobs_are_not_pushed_again(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    image = two_layers()
    await load(images, image, f"{registry.host}/app:v1", f"{registry.host}/app:v2")
    await registries.push(f"{registry.host}/app", "v1", None, lambda _message: None)
    stored = set(registry.blobs)
    messages: list[dict[str, Any]] = []
    await registries.push(f"{registry.host}/app", "v2", None, messages.append)
    assert [message.get("status") for message in messages].count("Layer already exists") == 2, messages
    assert set(registry.blobs) == stored
    assert len([request for request in registry.requests if request.startswith("PUT /v2/app/blobs")]) == 3


async def test_push_of_all_tags(images: ImageService, registries: Registries, registry: RegistryServer) -> None:
    await load(images, two_layers(), f"{registry.host}/app:v1", f"{registry.host}/app:v2")
    await registries.push(f"{registry.host}/app", "", None, lambda _message: None)
    assert {tag for _name, tag in registry.manifests if not tag.startswith("sha256:")} == {"v1", "v2"}


@pytest.mark.promise("images.push.b6")
@pytest.mark.parametrize("tokens", [True, False])
async def test_push_with_a_password(
    images: ImageService, registries: Registries, registry: RegistryServer, tokens: bool
) -> None:
    registry.tokens_needed, registry.password = tokens, "secret"
    await load(images, two_layers(), f"{registry.host}/app:v1")
    auth = AuthConfig(username="user", password="secret")
    await registries.push(f"{registry.host}/app", "v1", auth, lambda _message: None)
    if tokens:
        assert "GET /token repository:app:pull,push" in registry.requests
    with pytest.raises(NotFound, match="denied"):
        await registries.push(f"{registry.host}/app", "v1", None, lambda _message: None)


@pytest.mark.promise("images.push.b7", "images.push.status.404")
async def test_a_registry_may_take_its_time_to_store(
    host: Host, images: ImageService, registry: RegistryServer
) -> None:
    await load(images, two_layers(), f"{registry.host}/app:v1")
    registry.storing_s = 0.5
    impatient = Registries(host.store, RegistryConfig(response_s=0.2, attempts=1))
    await impatient.push(f"{registry.host}/app", "v1", None, lambda _message: None)
    assert ("app", "v1") in registry.manifests


async def test_a_token_that_runs_out_during_an_upload(
    host: Host, images: ImageService, registry: RegistryServer
) -> None:
    await load(images, two_layers(), f"{registry.host}/app:v1")
    registry.tokens_needed = registry.scoped = registry.brief = True
    at_once = Registries(host.store, RegistryConfig(attempts=1, uploads=1))
    await at_once.push(f"{registry.host}/app", "v1", None, lambda _message: None)
    assert ("app", "v1") in registry.manifests


async def test_push_of_an_unknown_image_raises_not_found(registries: Registries, registry: RegistryServer) -> None:
    with pytest.raises(NotFound, match=f"An image does not exist locally with the tag: {registry.host}/none"):
        await registries.push(f"{registry.host}/none", "v1", None, lambda _message: None)


async def test_a_push_that_fails_publishes_nothing(
    host: Host, images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    await load(images, TestImage([files({"a": b"1"})]), f"{registry.host}/app:v1")
    before = await host.files()
    registry.fault = lambda request, _seen: web.Response(status=507) if request.method == "PUT" else None
    with pytest.raises(Upstream, match="507"):
        await registries.push(f"{registry.host}/app", "v1", None, lambda _message: None)
    assert registry.manifests == {}
    assert await host.files() == before
    assert not host.store.pins


async def push_on_base(
    images: ImageService, registries: Registries, registry: RegistryServer, *, private: bool = False
) -> list[str]:
    """Push an image that stands on `team/base`, which may have become private; what was told of its layers."""
    auth = AuthConfig(username="user", password="secret")
    base = two_layers()
    registry.add("team/base", "v1", base)
    registry.tokens_needed, registry.scoped, registry.password = True, True, "secret"
    await registries.pull(f"{registry.host}/team/base:v1", auth)
    await load(images, TestImage([*base.layers, files({"own": b"1"})]), f"{registry.host}/team/app:v1")
    registry.private.update(["team/base"] if private else [])
    messages: list[dict[str, Any]] = []
    await registries.push(f"{registry.host}/team/app", "v1", auth, messages.append)
    return sorted(message["status"] for message in messages if message.get("status", "")[:6] in ("Pushed", "Mounte"))


async def test_a_base_of_the_same_registry_is_mounted(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    registry.mounts = True
    assert await push_on_base(images, registries, registry) == ["Mounted from team/base"] * 2 + ["Pushed"]


async def test_a_base_that_may_not_be_mounted_is_uploaded(
    images: ImageService, registries: Registries, registry: RegistryServer
) -> None:
    registry.mounts = True
    assert await push_on_base(images, registries, registry, private=True) == ["Pushed"] * 3


@pytest.mark.parametrize("status", [400, 403, 404, 405, 500])
async def test_a_failed_blob_mount_falls_back_to_an_upload(
    images: ImageService, registries: Registries, registry: RegistryServer, status: int
) -> None:
    registry.fault = lambda request, _seen: web.Response(status=status) if "mount" in request.query else None
    assert await push_on_base(images, registries, registry) == ["Pushed"] * 3
