"""What nodes are told of the keys of encrypted networks."""

import msgspec
import pytest

from api.rules.network.esp import pair_key
from api.types.dataplane import Overlay
from api.types.objects import Encryption, NetworkAttachment, Node, NodeDescription, SendingKey
from api.types.swarm import Driver
from manager.dispatcher.networks import NetworkState
from manager.store.store import Store
from tests.support.manager_networks import desired_networks, fill, make_network_state, network, node, task

ENCRYPTED = Driver(name="overlay", options={"encrypted": ""})


def key(number: int) -> SendingKey:
    return SendingKey(spi=number, secret=bytes([number]) * 32)


def able(number: int, *keys: int) -> Node:
    described = NodeDescription(encryption=Encryption(keys=[key(overlay_key) for overlay_key in keys]))
    return msgspec.structs.replace(node(f"n{number}", f"192.168.0.{number}"), description=described)


async def swarm(*nodes: Node, driver: Driver = ENCRYPTED) -> tuple[Store, NetworkState]:
    """With a task on each of the first two nodes."""
    tasks = [task(f"t{number}", f"10.1.0.{number + 2}", f"n{number}") for number in (1, 2)]
    return await make_network_state(*tasks, nodes=nodes, net=network(driver_configuration=driver))


def seen(store: Store, truth: NetworkState, node_id: str) -> Overlay:
    (found,) = desired_networks(truth, store, node_id).networks.values()
    return found


async def test_a_node_gets_the_keys_of_packets_to_itself_and_of_no_others() -> None:
    store, truth = await swarm(able(1, 11, 12), able(2, 21, 22), able(3, 31))
    found = seen(store, truth, "n1")
    assert (found.encrypted, found.mtu, found.known) == (True, 1416, [11, 12])
    sender, receiver = "192.168.0.2", "192.168.0.1"
    assert found.keys is not None
    assert [(key.node, key.spi, key.key) for key in found.keys] == [
        (sender, number, pair_key(key(number).secret, sender, receiver)) for number in (21, 22)
    ], "n3 has no task on it"


async def test_nodes_with_an_ingress_gateway_are_encryption_peers_too() -> None:
    gate = NetworkAttachment(network_id="net", addresses=["10.1.0.6/29"])
    third = msgspec.structs.replace(able(3, 31), attachments=[gate])
    store, truth = await swarm(able(1, 11), able(2, 21), third)
    assert [key.spi for key in seen(store, truth, "n1").keys or ()] == [21, 31]


async def test_a_node_of_an_older_version_is_not_informed_of_the_network() -> None:
    store, truth = await swarm(able(1, 11), node("n2", "192.168.0.2"))
    assert not desired_networks(truth, store, "n2").networks
    assert not desired_networks(truth, store, "n2").services
    assert seen(store, truth, "n1").keys == []


@pytest.mark.parametrize(("driver", "heard"), [(ENCRYPTED, True), (Driver(), False)])
async def test_a_new_key_reaches_all_nodes_if_a_network_is_encrypted(driver: Driver, heard: bool) -> None:
    store, truth = await swarm(able(1, 11, 12), able(2, 21, 22), driver=driver)
    before = truth.version
    async with store.watch(("nodes",)) as changes:
        current = store.view().get(Node, "n2")
        assert current is not None
        await fill(store, msgspec.structs.replace(current, description=able(2, 21, 22, 23).description))
        truth.refresh(store.view(), (await changes.next()).changes)
    assert (truth.version > before) is heard
    if heard:
        assert [key.spi for key in seen(store, truth, "n1").keys or ()] == [21, 22, 23]
        assert seen(store, truth, "n2").known == [21, 22, 23]
