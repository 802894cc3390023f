"""Containers that users run by themselves on networks of the swarm: places given, kept and given back."""

import msgspec
import pytest

from api import errors
from api.rpc.server import Peer
from api.types.dispatch import AttachRequest, DetachRequest
from api.types.objects import Attachment, Node, NodeStatus, SwarmNetwork
from manager.attachments import Attachments
from manager.controlapi.networks import check_unused
from manager.dispatcher.networks import NetworkState
from manager.store.memory import Memory
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from tests.support.manager_networks import network
from tests.support.manager_store import new_store


def peer(node_id: str) -> Peer:
    return Peer(node_id=node_id, role="swarm-worker", cluster_id="c", address="ipv4:10.9.0.1:1")


async def a_swarm(*more: Node) -> tuple[Store, Attachments]:
    store, _ = new_store()

    def change(batch: Batch) -> None:
        for number in (1, 2):
            batch.put(Node(id=f"n{number}", status=NodeStatus(addr=f"10.9.0.{number}")))
        for node in more:
            batch.put(node)
        batch.put(network(attachable=True))
        batch.put(network("closed", "10.3.0.0/24"))

    await store.update(Component.MANAGER, change)
    return store, Attachments(store)


def ask(container: str, **more: object) -> AttachRequest:
    return AttachRequest(network="net", container_id=container, name=f"name-{container}", **more)  # type: ignore[arg-type]


@pytest.mark.promise("1.25/networks.create.body.Attachable")
async def test_a_container_keeps_one_attachment_until_it_is_released() -> None:
    store, attachments = await a_swarm()
    first = await attachments.attach(ask("a", aliases=["db"]), peer("n1"))
    assert (first.network_name, first.address) == ("net", "10.1.0.2")
    assert await attachments.attach(ask("a", aliases=["db"]), peer("n1")) == first, "asked again after a lost answer"
    assert (await attachments.attach(ask("b"), peer("n2"))).address == "10.1.0.3"
    (mine,) = store.view().attachments_on_node("n1")
    await attachments.detach(DetachRequest(ids=[mine.id]), peer("n2"))
    assert store.view().attachments_on_node("n1") == [mine], "a node speaks for its own containers alone"
    await attachments.detach(DetachRequest(ids=[mine.id, "gone"]), peer("n1"))
    assert not store.view().attachments_on_node("n1")


async def test_a_requested_address_is_given_or_refused_by_name() -> None:
    _, attachments = await a_swarm()
    assert (await attachments.attach(ask("a", address="10.1.0.5"), peer("n1"))).address == "10.1.0.5"
    with pytest.raises(errors.Conflict, match="Address already in use"):
        await attachments.attach(ask("b", address="10.1.0.5"), peer("n1"))
    with pytest.raises(errors.Conflict, match="Address already in use"):
        await attachments.attach(ask("b", address="10.1.0.1"), peer("n1"))
    with pytest.raises(errors.InvalidArgument, match=r"10\.4\.0\.1 is in no subnet of network net"):
        await attachments.attach(ask("b", address="10.4.0.1"), peer("n1"))
    assert (await attachments.attach(ask("a", address="10.1.0.4"), peer("n1"))).address == "10.1.0.4", "it moved"


async def test_attaching_to_a_full_or_unattachable_network_gives_the_reason() -> None:
    _, attachments = await a_swarm()
    for number in range(5):  # of eight addresses three are the network's own
        await attachments.attach(ask(str(number)), peer("n1"))
    with pytest.raises(errors.Unavailable, match="no available IPv4 addresses on network net"):
        await attachments.attach(ask("x"), peer("n2"))
    with pytest.raises(errors.Forbidden, match="network closed not manually attachable"):
        await attachments.attach(msgspec.structs.replace(ask("x"), network="closed"), peer("n2"))
    with pytest.raises(errors.NotFound, match="network nowhere not found"):
        await attachments.attach(msgspec.structs.replace(ask("x"), network="nowhere"), peer("n2"))


async def test_snapshots_keep_attachments() -> None:
    store, attachments = await a_swarm()
    await attachments.attach(ask("a"), peer("n1"))
    copy = Memory()
    copy.restore(9, store.snapshot())
    assert [standalone.container_id for standalone in copy.rows["guests"].all()] == ["a"]


async def test_nodes_on_a_network_are_informed_of_its_attachments() -> None:
    store, attachments = await a_swarm()
    truth = NetworkState()
    truth.refresh(store.view(), None)
    async with store.watch(("guests",)) as watch:
        await attachments.attach(ask("a", aliases=["db"]), peer("n1"))
        truth.refresh(store.view(), (await watch.next()).changes)
    told = truth.build_node_networks(store.view(), truth.needs(store.view(), "n1"))
    assert set(told.networks) == {"net"}
    (entry,) = told.services.values()
    assert (entry.name, entry.aliases, entry.standalone) == ("name-a", ["db"], True)
    (place,) = entry.tasks
    assert (place.address, place.node, place.container_id, place.serving) == ("10.1.0.2", "10.9.0.1", "a", True)
    assert not truth.build_node_networks(store.view(), truth.needs(store.view(), "n2")).networks, (
        "nobody is on it there"
    )


async def test_a_network_stays_while_a_container_is_on_it() -> None:
    store, attachments = await a_swarm()
    await attachments.attach(ask("a"), peer("n1"))
    used = store.view().get(SwarmNetwork, "net")
    assert used is not None
    with pytest.raises(errors.Forbidden, match="network net is in use by container name-a"):
        check_unused(store.view(), used)
    assert store.view().all(Attachment)
