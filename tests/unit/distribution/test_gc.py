"""Images that tasks have fetched are removed when nothing needs them; users' images never are."""

from collections.abc import Collection
from typing import Any

import pytest

from api.errors import Unavailable
from api.types.swarm import BUILD_REPOSITORY
from tests.unit.distribution.cluster import Cluster, Member
from tests.unit.images.archives import TestImage, files
from tests.unit.registry.server import RegistryServer
from worker.engine.gc import images
from worker.engine.gc.images import ImageCollector
from worker.engine.gc.policy import ImagePolicy

pytestmark = pytest.mark.root
IMAGES = [TestImage([files({"version": bytes([number])})]) for number in range(4)]
AT_ONCE = ImagePolicy(max_age_ns=0, threshold_percent=100)


async def deploy_all(cluster: Cluster, registry: RegistryServer, member: Member) -> list[str]:
    """The service ends with the last image, and has the one before it as its previous spec."""
    names = []
    for number, image in enumerate(IMAGES):
        digest = registry.add("app", f"v{number}", image)
        names.append(f"{registry.host}/app:v{number}" + (f"@{digest}" if number == 2 else ""))
        cluster.deploy(names[-1], None)
        await member.source.pull_missing(names[-1], None)
    return names


async def left_after(collector: ImageCollector, member: Member, rounds: int = 2) -> list[int]:
    for _ in range(rounds):
        await collector.collect()
    return [number for number, image in enumerate(IMAGES) if image.id in member.store.index.images]


async def test_images_of_the_current_and_previous_spec_are_kept(cluster: Cluster, registry: RegistryServer) -> None:
    (w1,) = await cluster.add("w1")
    await deploy_all(cluster, registry, w1)
    collector = ImageCollector(w1.store, AT_ONCE, w1.replication.needed_images)
    assert await left_after(collector, w1, 1) == [0, 1, 2, 3]
    assert await left_after(collector, w1, 1) == [2, 3]
    cluster.deploy("other", None)
    cluster.deploy("other", None)
    assert await left_after(collector, w1) == []
    assert await w1.files() == (set(), set())
    assert not w1.store.index.references


async def test_a_pinned_copy_goes_and_the_build_itself_stays(cluster: Cluster) -> None:
    m1, m2 = await cluster.add("m1", "m2")
    for image in IMAGES:
        cluster.deploy("app", await m1.build("app", image))
        await m2.source.fetch_pinned(image.id)
    assert await left_after(ImageCollector(m2.store, AT_ONCE, m2.replication.needed_images), m2) == [2, 3]
    assert await left_after(ImageCollector(m1.store, AT_ONCE, m1.replication.needed_images), m1) == [0, 1, 2, 3]


@pytest.mark.parametrize("claim", ["pull", "pull before", "tag", "load", "container", "task"])
async def test_an_image_that_somebody_has_asked_for_stays(
    cluster: Cluster, registry: RegistryServer, claim: str
) -> None:
    (w1,) = await cluster.add("w1")
    if claim == "pull before":
        registry.add("app", "other", IMAGES[0])
        await w1.registries.pull(f"{registry.host}/app:other")
    name = (await deploy_all(cluster, registry, w1))[0]
    collector = ImageCollector(w1.store, AT_ONCE, w1.replication.needed_images)
    await collector.collect()
    claims: dict[str, Any] = {
        "pull": lambda: w1.registries.pull(name),
        "tag": lambda: w1.store.tag(name, "mine", "latest"),
        "load": lambda: w1.build("loaded", IMAGES[0]),
        "container": lambda: w1.store.hold(IMAGES[0].id, "container"),
        "task": lambda: w1.source.resolve(name),
    }
    if claim in claims:
        await claims[claim]()
    assert await left_after(collector, w1, 1 if claim == "task" else 3) == [0, 2, 3]


async def test_nothing_is_removed_without_the_leader(cluster: Cluster, registry: RegistryServer) -> None:
    (w1,) = await cluster.add("w1")
    await deploy_all(cluster, registry, w1)
    collector = ImageCollector(w1.store, AT_ONCE, w1.replication.needed_images)
    await collector.collect()
    w1.source.link = None
    with pytest.raises(Unavailable):
        await collector.collect()
    assert await left_after(collector, w1, 0) == [0, 1, 2, 3]


async def test_young_images_go_only_under_disk_pressure_and_the_longest_unused_first(
    cluster: Cluster, registry: RegistryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    (w1,) = await cluster.add("w1")
    await deploy_all(cluster, registry, w1)
    needed, other_data = {image.id for image in IMAGES}, 72

    async def ask() -> Collection[str]:
        return needed

    async def used_percent() -> float:
        return other_data + 3 * len(w1.store.index.images)

    collector = ImageCollector(w1.store, ImagePolicy(), ask)
    monkeypatch.setattr(collector, "_used_percent", used_percent)
    for number in (3, 0, 1, 2):
        needed.remove(IMAGES[number].id)
        assert await left_after(collector, w1) == [0, 1, 2, 3]
    other_data = 73
    assert await left_after(collector, w1) == [1, 2]


@pytest.mark.parametrize(
    ("builds", "is_managed"),
    [
        (["deployment"], True),
        (["deployment", "deployment"], True),
        (["untagged", "deployment"], False),
        (["deployment", "untagged", "deployment"], False),
        (["earlier release", "deployment"], False),
    ],
)
async def test_an_image_that_a_user_has_also_built_is_not_managed(cluster: Cluster, builds, is_managed) -> None:
    (m1,) = await cluster.add("m1")
    async with m1.store.ingest() as ingestion:
        await ingestion.add_layer(await ingestion.put(IMAGES[0].layers[0]))
        image = await ingestion.register(IMAGES[0].config, built=True)
    for build in builds:
        if build == "earlier release":
            await m1.store.update_record(image, cache_only=False)
            continue
        await m1.store.count_result(image)
        if build == "deployment":
            await m1.store.tag(image, "app", "latest", by_hand=False)
            await m1.store.tag(image, BUILD_REPOSITORY, "token", by_hand=False)
    assert m1.store.index.images[image].is_managed == is_managed


async def test_builds_of_deployments_go_unless_they_are_needed_new_or_tagged_by_hand(
    cluster: Cluster, monkeypatch
) -> None:
    (m1,) = await cluster.add("m1")
    for number, image in enumerate(IMAGES):
        pin = await m1.build(f"{BUILD_REPOSITORY}:{number}", image)
        await m1.store.tag(image.id, "app", f"v{number}", by_hand=number == 1)
        cluster.deploy("app", pin)
    collector = ImageCollector(m1.store, AT_ONCE, m1.replication.needed_images)
    assert await left_after(collector, m1) == [0, 1, 2, 3]
    monkeypatch.setattr(images, "NEW_BUILD_NS", 0)
    assert await left_after(collector, m1) == [1, 2, 3]
