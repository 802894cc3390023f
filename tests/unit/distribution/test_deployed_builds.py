"""An ordinary update keeps the build of a service that `shoal deploy` has pinned."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from api.types.swarm import IMAGE_ID_LABEL
from daemon.swarm.imagepins import ImagePins
from tests.unit.images.archives import TestImage, files
from tests.unit.manager import make
from worker.engine.images import reference
from worker.engine.images.model import ReferenceRecord
from worker.exec.images import PREFER_LOCAL

pytestmark = pytest.mark.root
V1, V2, V3 = (TestImage([files({"version": text})]) for text in (b"1", b"2", b"3"))
NAME = reference.parse("app").tagged()
PRIVATE = "shoal-build:0123456789ab-0"


class Manager:
    """A real image store and its pins, beside a registry that has the name or not."""

    def __init__(self, cluster, member):
        self.cluster, self.member = cluster, member
        self.registry_has_name = False
        registries = SimpleNamespace(puller=SimpleNamespace(exists=self._exists, fetch_config=self._look))
        swarm = SimpleNamespace(identity=SimpleNamespace(node_id=member.name), manager=cluster)
        self.pins = ImagePins(member.store, registries, swarm, None)

    async def _exists(self, *_):
        return self.registry_has_name

    async def _look(self, *_):
        return None, None

    async def build_for_deployment(self, image):
        await self.member.build(PRIVATE, image)
        await self.member.store.tag(image.id, "app", "latest", by_hand=False)
        await self.member.store.remove(PRIVATE, prune=False)

    async def deploy(self, image, before=None, *, has_build_key=True):
        template = make.template("app")
        container = replace(template.container_spec, labels={IMAGE_ID_LABEL: image.id})
        service = make.service(task=replace(template, container_spec=container))
        spec, _ = await self.pins.pin(service.spec, before, "", local=has_build_key)
        return replace(service, spec=spec)

    async def force(self, service):
        """The service after `docker service update --force`, and the warnings."""
        template = service.spec.task_template
        template = replace(template, pinned_image=None, force_update=template.force_update + 1)
        spec, warnings = await self.pins.pin(replace(service.spec, task_template=template), service, "", read_back=True)
        return replace(service, spec=spec), warnings

    async def build_after_force(self, service):
        return build_of((await self.force(service))[0])


def build_of(service):
    pin = service.spec.task_template.pinned_image
    return pin.id if pin is not None else None


@pytest.fixture
async def manager(cluster, monkeypatch):
    monkeypatch.delenv(PREFER_LOCAL, raising=False)
    return Manager(cluster, *await cluster.add("m1"))


@pytest.fixture
async def deployed(manager):
    await manager.build_for_deployment(V1)
    return await manager.deploy(V1)


@pytest.mark.parametrize("has_build_key", [True, False])
async def test_the_build_of_another_or_a_failed_deployment_is_not_taken(manager, has_build_key):
    await manager.build_for_deployment(V1)
    service = await manager.deploy(V1, has_build_key=has_build_key)
    await manager.build_for_deployment(V2)
    after, (warning,) = await manager.force(service)
    assert after.spec.task_template.pinned_image == service.spec.task_template.pinned_image
    assert f"--image {V2.id}" in warning
    assert build_of(await manager.deploy(V2, after, has_build_key=has_build_key)) == V2.id


async def test_a_build_that_an_earlier_release_deployed_is_not_taken(manager, deployed):
    await manager.member.build("app", V2)
    await manager.member.store.update_record(V2.id, named_by_hand={})
    manager.cluster._put("services", await manager.deploy(V2))
    assert await manager.build_after_force(deployed) == V1.id


async def test_the_image_of_a_registry_is_not_taken(manager, deployed):
    manager.registry_has_name = True
    after, warnings = await manager.force(deployed)
    assert (build_of(after), warnings) == (V1.id, [])
    async with manager.member.store.ingest() as ingestion:  # a pull moves the name
        await ingestion.add_layer(await ingestion.put(V2.layers[0]))
        await ingestion.register(V2.config, [NAME, NAME.with_digest(V3.id)], received=True)
    assert await manager.build_after_force(deployed) == V1.id


async def test_a_manager_without_the_image_keeps_the_build(cluster, deployed):
    other = Manager(cluster, *await cluster.add("m2"))
    other.registry_has_name = True
    assert await other.build_after_force(deployed) == V1.id


@pytest.mark.parametrize("registry_has_name", [True, False])
async def test_a_build_by_hand_is_taken_and_then_kept(manager, deployed, registry_has_name):
    manager.registry_has_name = registry_has_name
    await manager.member.build("app", V2)
    after, warnings = await manager.force(deployed)
    assert (build_of(after), warnings) == (V2.id, [])
    assert await manager.build_after_force(after) == V2.id
    await manager.build_for_deployment(V3)
    assert await manager.build_after_force(after) == V2.id


async def test_a_build_that_was_pushed_by_hand_comes_from_the_registry(manager, deployed):
    manager.registry_has_name = True
    await manager.member.build("app", V2)
    await manager.member.store.add_reference(NAME.with_digest(V3.id), ReferenceRecord(image=V2.id))
    assert await manager.build_after_force(deployed) is None


async def test_a_plain_service_takes_every_new_build(manager):
    pin = await manager.member.build("app", V1)
    service = make.service(task=replace(make.template("app"), pinned_image=pin))
    await manager.build_for_deployment(V2)
    assert await manager.build_after_force(service) == V2.id
