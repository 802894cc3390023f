"""Images that are in no registry travel between nodes."""

import asyncio
import os
from contextlib import AsyncExitStack
from typing import Any

import pytest
from msgspec.structs import replace

from api.errors import Forbidden, NotFound
from api.types.imagetransfer import (
    IMAGES_SERVICE,
    SYNC_SERVICE,
    BlobStatus,
    ImageAck,
    ImageDescription,
    ImageRequest,
    LayerBlob,
    WantedImage,
)
from api.types.peers import PeerAddress
from base.supervise import run_alongside
from tests.support.waiting import DEADLINE_S
from tests.unit.distribution.cluster import Cluster, Member
from tests.unit.images.archives import TestImage, digest_of, files
from worker.distribution import client, server
from worker.distribution.local import local_build
from worker.distribution.replication import SYNC_S
from worker.distribution.server import ImageServer
from worker.engine.images.prune import Pruner

pytestmark = pytest.mark.root
BASE = files({"base": os.urandom(5 << 20)})
"""Large enough to be unpacked while it arrives."""
V1, V2 = (TestImage([BASE, files({"version": text})]) for text in (b"1", b"2"))


def address(member: Member) -> PeerAddress:
    return PeerAddress(node_id=member.name, addr=member.addr)


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str]]:
    """The blobs that nodes have sent: the sender's name, and the digest."""
    found, send = [], ImageServer._send_blob

    async def recorded(self: Any, stream: Any, blob: str, writer: Any) -> None:
        found.append((self._leader.name, blob))
        await send(self, stream, blob, writer)

    monkeypatch.setattr(ImageServer, "_send_blob", recorded)
    return found


async def test_only_missing_layers_travel_and_a_rollback_gets_the_old_build(
    cluster: Cluster, sent: list[tuple[str, str]]
) -> None:
    m1, w1 = await cluster.add("m1", "w1")
    first = await m1.build("app", V1)
    cluster.deploy("app", first, w1)
    assert await asyncio.gather(*(w1.source.ensure_pinned("app", first) for _ in range(3))) == [V1.id] * 3
    second = await m1.build("app", V2)
    cluster.deploy("app", second, w1)
    assert await w1.source.ensure_pinned("app", second) == V2.id
    assert sorted(blob for _, blob in sent) == sorted(map(digest_of, {*V1.layers, *V2.layers}))
    assert ((await w1.store.resolve("app")).layers[1] / "version").read_bytes() == b"2"
    assert [await node.source.ensure_pinned("app", first) for node in (m1, w1)] == [V1.id, V1.id]
    assert (await m1.store.resolve("app")).id == V2.id, "the user's name stays"
    assert local_build(w1.store.index, "app", "w1") is None, "a fetched image is not the node's own build"


async def test_many_nodes_fetch_from_each_other(
    cluster: Cluster, sent: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    # A node goes to the builder if its predecessor is slow. Here one pause of the process would make all of them slow.
    monkeypatch.setattr(client, "STAGGER_S", DEADLINE_S)
    monkeypatch.setattr(server, "DESCRIPTION_S", DEADLINE_S)
    m1, *workers = await cluster.add("m1", *(f"w{number}" for number in range(7)))
    pin = await m1.build("app", V1)
    cluster.deploy("app", pin, *workers)
    assert set(await asyncio.gather(*(worker.source.ensure_pinned("app", pin) for worker in workers))) == {V1.id}
    assert len(set(sent)) == len(sent) == len(workers) * len(V1.layers), "each node sends a layer only once"


@pytest.mark.parametrize("rest", [BASE[2 << 20 :], bytes(len(BASE) - (2 << 20)), b""], ids=["right", "corrupt", "cut"])
async def test_a_layer_is_passed_on_while_it_arrives(cluster: Cluster, rest: bytes) -> None:
    m1, w1, w2 = await cluster.add("m1", "w1", "w2")
    image, passed_on = TestImage([BASE]), asyncio.Event()
    pin = await m1.build("app", image)

    async def serve(stream: Any) -> None:
        if not (await stream.receive(ImageRequest)).blob:
            layers = [LayerBlob(digest=digest_of(BASE), size=len(BASE))]
            await stream.send(ImageDescription(config=image.config, layers=layers))
            return
        await stream.send(BlobStatus())
        if stream.peer.node_id == "w1":
            await stream.write(BASE[: 2 << 20])
            await passed_on.wait()
        await stream.write(rest if stream.peer.node_id == "w1" else BASE)
        await stream.end()

    m1.peers.serve(IMAGES_SERVICE, serve)
    cluster.deploy("app", pin, w1, w2)
    async with asyncio.timeout(DEADLINE_S), AsyncExitStack() as stack:
        fetches = []
        for member in (w1, w2):
            fetches.append(await stack.enter_async_context(run_alongside(member.source.ensure_pinned("app", pin))))
            while sum(writer.size for writer in member.store.blobs.downloading.values()) < 1 << 20:
                await asyncio.sleep(0.01)
        passed_on.set()
        results = await asyncio.gather(*fetches, return_exceptions=True)
    assert results[1] == image.id
    assert await w2.files() == await m1.files()
    if rest == BASE[2 << 20 :]:
        assert results[0] == image.id


async def damage(fault: str, member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    if fault == "corrupt":
        member.store.blobs.path(digest_of(BASE)).write_bytes(BASE[:4096] + bytes(100) + BASE[4196:])
        return
    if fault == "lost":
        member.store.blobs.discard(digest_of(BASE))
        return
    monkeypatch.setattr(client, "SILENCE_S", 0.3)
    other = files({"other": b"content"})
    layers = [other, other] if fault == "other layers" else V1.layers
    described = [LayerBlob(digest=digest_of(layer), size=len(layer)) for layer in layers]

    async def serve(stream: Any) -> None:
        request = await stream.receive(ImageRequest)
        if not request.blob:
            await stream.send(ImageDescription(config=(V2 if fault == "other image" else V1).config, layers=described))
            return
        await stream.send(BlobStatus())
        data = next(layer for layer in layers if digest_of(layer) == request.blob)
        await stream.write(data if fault == "other layers" else data[: len(data) // 2])
        if fault == "stalled":
            await stream.read()
        elif fault != "interrupted":
            await stream.end()

    member.peers.serve(IMAGES_SERVICE, serve)


@pytest.mark.parametrize("fault", ["corrupt", "lost", "interrupted", "short", "stalled", "other layers", "other image"])
async def test_a_failed_transfer_leaves_nothing_and_is_retried_elsewhere(
    cluster: Cluster, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    m1, w1, w2 = await cluster.add("m1", "w1", "w2")
    pin = await m1.build("app", V1)
    await damage(fault, m1, monkeypatch)
    cluster.deploy("app", pin, w1)
    with pytest.raises(NotFound, match=r"No such image: app:latest \(failed to fetch build .*node host-m1: "):
        await w1.source.ensure_pinned("app", pin)
    assert await w1.files() == (set(), set())

    await w2.build("copy", V1)
    assert await w1.source.ensure_pinned("app", pin) == V1.id
    assert await w1.files() == await w2.files()


async def test_a_cancelled_transfer_leaves_nothing(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    m1, w1 = await cluster.add("m1", "w1")
    pin = await m1.build("app", V1)
    await damage("stalled", m1, monkeypatch)
    monkeypatch.setattr(client, "SILENCE_S", 60)
    cluster.deploy("app", pin, w1)
    async with asyncio.timeout(DEADLINE_S), asyncio.TaskGroup() as group:
        fetch = group.create_task(w1.source.ensure_pinned("app", pin))
        while not (await w1.files())[0]:
            await asyncio.sleep(0.01)
        fetch.cancel()
    assert await w1.files() == (set(), set())


async def test_a_node_may_fetch_only_the_images_of_its_own_tasks(cluster: Cluster) -> None:
    m1, _, w1, w2 = await cluster.add("m1", "m2", "w1", "w2")
    private = TestImage([files({"private": b"1"})])
    await m1.build("private", private)
    await m1.build("nginx", private)
    cluster.deploy("nginx", None, w1)
    cluster.deploy("app", await m1.build("app", V1), w1)
    refused = [
        (w2, ImageRequest(image=WantedImage(id=V1.id)), Forbidden),
        (w1, ImageRequest(image=WantedImage(id=private.id)), Forbidden),
        (w1, ImageRequest(image=WantedImage(id=V1.id), blob=digest_of(private.layers[0])), NotFound),
        (w1, ImageRequest(image=WantedImage(id=V1.id), blob="sha256:../../engine.db"), NotFound),
        (w1, ImageRequest(image=WantedImage(id=private.id, reference="nginx")), NotFound),
    ]
    for member, request, error in refused:
        async with member.peers.connect(address(m1), IMAGES_SERVICE) as stream:
            await stream.send(request)
            with pytest.raises(error):
                await stream.receive(ImageDescription)


async def test_a_node_keeps_running_its_own_build(cluster: Cluster) -> None:
    m1, w1 = await cluster.add("m1", "w1")
    pin = await m1.build("app", V1)
    await w1.build("app", V2)
    cluster.deploy("app", pin, w1)
    assert await w1.source.ensure_pinned("app", pin) == V2.id
    assert await w1.source.ensure_pinned("app", replace(pin, exact=True)) == V1.id
    assert (await w1.store.resolve("app")).id == V2.id
    await w1.store.update_record(V2.id, pinned_as=(pin.name,))
    assert await w1.source.ensure_pinned("app", pin) == V1.id, "a build that was deployed from here is outdated"


async def test_a_build_that_no_node_has_any_more_is_replaced_by_the_local_one(cluster: Cluster) -> None:
    (m1,) = await cluster.add("m1")
    pin = await m1.build("app", V1)
    cluster.deploy("app", pin, m1)
    await m1.store.remove("app")
    with pytest.raises(NotFound, match="no node has a copy"):
        await m1.source.ensure_pinned("app", pin)
    await m1.build("app", V2)
    assert await m1.source.ensure_pinned("app", pin) == V2.id


async def test_a_second_node_keeps_the_spec_and_the_previous_spec_through_a_prune(cluster: Cluster) -> None:
    m1, m2, w1 = await cluster.add("m1", "m2", "w1")
    for image in (V1, V2):
        cluster.deploy("app", await m1.build("app", image))
    for member in (m2, w1):
        async with m1.peers.connect(address(member), SYNC_SERVICE) as stream:
            await stream.receive(ImageAck)
    async with asyncio.timeout(4 * SYNC_S):  # on a busy machine, the first attempt may time out
        while m2.store.index.images.keys() != {V1.id, V2.id}:
            await asyncio.sleep(0.01)
    assert not w1.store.index.images

    m2.store.needed_by_services = m2.replication.pinned_images
    await Pruner(m2.store).prune({"dangling": ["false"]})
    assert m2.store.index.images.keys() == {V1.id, V2.id}
    cluster.deploy("other", None)
    await Pruner(m2.store).prune({})
    assert m2.store.index.images.keys() == {V2.id}
