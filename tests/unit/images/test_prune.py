"""What a prune leaves alone."""

import os

import pytest

from api.errors import Conflict
from tests.support.image_archives import Messages, docker_archive
from tests.unit.images.archives import files, stream, two_layers
from tests.unit.images.conftest import Host
from worker.engine.images.service import ImageService

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]


async def test_a_prune_keeps_images_that_a_build_uses(host: Host) -> None:
    service, image = ImageService(host.store), two_layers()
    await service.load(stream(docker_archive(image)), Messages().append)
    async with host.store.ingest() as building:
        building.pin(image.id)
        assert (await service.prune({})).images_deleted is None
    assert (await service.prune({})).images_deleted is not None
    assert not host.store.index.images


async def test_an_image_without_a_date_is_not_older_than_anything(host: Host) -> None:
    service = ImageService(host.store)
    archive = files({"c": b'{"os": "linux"}', "manifest.json": b'[{"Config": "c", "Layers": []}]'})
    await service.load(stream(archive), Messages().append)
    assert (await service.prune({"until": ["0s"]})).images_deleted is None
    assert (await service.prune({})).images_deleted is not None


async def test_only_one_prune_runs_at_a_time(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    service = ImageService(host.store)
    await service.load(stream(docker_archive(two_layers())), Messages().append)
    remove, refused = host.store.remove, []

    async def meanwhile(text: str) -> object:
        with pytest.raises(Conflict, match="a prune operation is already running") as error:
            await service.prune({})
        refused.append(error)
        return await remove(text)

    monkeypatch.setattr(host.store, "remove", meanwhile)
    assert (await service.prune({})).images_deleted is not None
    assert len(refused) == 1


@pytest.mark.parametrize(
    ("used", "kept"),
    [(["b:1"], ["b:1"]), (["a", "docker.io/library/b:1"], ["a:latest", "b:1"]), (["moved:1"], ["c:1"])],
)
async def test_a_prune_keeps_the_tags_that_containers_use(host: Host, used: list[str], kept: list[str]) -> None:
    service, image = ImageService(host.store), two_layers()
    await service.load(stream(docker_archive(image, "a:latest", "b:1", "c:1")), Messages().append)
    await host.store.hold(image.id, "container")
    host.store.named_by_containers = lambda: [(name, image.id) for name in [*used, image.id]]
    await service.prune({"dangling": ["false"]})
    assert [name.familiar() for name in host.store.index.references_of(image.id)] == kept
