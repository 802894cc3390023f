"""An ingress network of the user's own: the swarm's is removed, none is there for a while, another one is made."""

import asyncio

import msgspec
import pytest

from api import errors
from api.server.convert.overlay import attachment_view, overlay_view
from api.types.objects import (
    NetworkAttachment,
    Node,
    NodeStatus,
    SwarmNetwork,
)
from api.types.swarm import Driver, EndpointSpec, IPAMOptions, IPAMPool, NetworkSpec, PortConfig, ServiceSpec
from manager import operations as ops
from manager.allocator.loop import Allocator
from manager.allocator.networks import INGRESS
from manager.controlapi.mutations import Mutations
from manager.convergence import Convergence, is_node_settled
from manager.dispatcher.networks import NetworkState
from manager.store.store import Store
from tests.support.controlapi import FakeMembers, api, spec
from tests.unit.manager import make
from tests.unit.manager.model import Model

replace = msgspec.structs.replace
PUBLISHED = EndpointSpec(ports=[PortConfig(target_port=80, published_port=8080)])
ON_HOST = EndpointSpec(ports=[PortConfig(target_port=80, published_port=8080, publish_mode="host")])
OWN = NetworkSpec(
    name="my-ingress",
    ingress=True,
    driver_configuration=Driver(name="overlay", options={"com.docker.network.driver.mtu": "1200"}),
    ipam_options=IPAMOptions(configs=[IPAMPool(subnet="10.11.0.0/16", gateway="10.11.0.2")]),
)


def published(name: str = "web") -> ServiceSpec:
    return replace(spec(name), endpoint_spec=PUBLISHED)


async def swarm(*nodes: Node) -> tuple[Store, Mutations]:
    """With the ingress network that each begins with."""
    store, writes, _ = await api(*(nodes or (make.node("n1"), make.node("n2"))))
    await Allocator(store).allocate()
    return store, writes


async def without(*nodes: Node) -> tuple[Store, Mutations]:
    """With none, as a user has left it."""
    store, writes = await swarm(*nodes)
    await writes.remove_network(ops.RemoveNetwork(ref="ingress"))
    await Allocator(store).allocate()
    return store, writes


def ingress_endpoints(store: Store) -> set[str]:
    """The networks on which nodes have places of their own."""
    return {place.network_id for node in store.view().all(Node) for place in node.attachments}


@pytest.mark.promise("1.29/networks.remove.ingress")
async def test_ingress_can_be_removed_while_the_mesh_publishes_nothing() -> None:
    store, writes = await swarm()
    service_id = await writes.create_service(ops.CreateService(spec=published()))
    with pytest.raises(errors.InvalidArgument) as caught:
        await writes.remove_network(ops.RemoveNetwork(ref="ingress"))
    assert caught.value.message == f"ingress network cannot be removed because service {service_id} depends on it"
    await writes.remove_service(ops.RemoveService(ref="web"))
    await writes.create_service(ops.CreateService(spec=replace(spec("edge"), endpoint_spec=ON_HOST)))
    await writes.remove_network(ops.RemoveNetwork(ref="ingress"))
    await Allocator(store).allocate()  # a new leader's, which knows nothing but the store
    assert store.view().all(SwarmNetwork) == []
    assert ingress_endpoints(store) == set()
    assert all(is_node_settled(store.view(), node) for node in store.view().all(Node))


async def test_without_ingress_only_services_of_the_mesh_are_refused() -> None:
    store, writes = await without()
    for fine in (spec("plain"), replace(spec("edge"), endpoint_spec=ON_HOST)):
        await writes.create_service(ops.CreateService(spec=fine))
    plain = store.view().service_named("plain")
    assert plain is not None
    for operation in (
        writes.create_service(ops.CreateService(spec=published())),
        writes.update_service(ops.UpdateService(ref="plain", spec=published("plain"), version=plain.meta.version)),
    ):
        with pytest.raises(errors.InvalidArgument) as caught:
            await operation
        assert caught.value.message == "service needs ingress network, but no ingress network is present"


async def test_without_ingress_a_service_cannot_roll_back_to_published_ports() -> None:
    store, writes = await swarm()
    await writes.create_service(ops.CreateService(spec=published()))
    first = store.view().service_named("web")
    assert first is not None
    await writes.update_service(ops.UpdateService(ref="web", spec=spec("web"), version=first.meta.version))
    await writes.remove_network(ops.RemoveNetwork(ref="ingress"))
    second = store.view().service_named("web")
    assert second is not None
    back = ops.UpdateService(ref="web", spec=spec("web"), version=second.meta.version, roll_back=True)
    with pytest.raises(errors.InvalidArgument, match="no ingress network is present"):
        await writes.update_service(back)


@pytest.mark.promise("1.29/networks.create.body.Ingress")
async def test_a_new_ingress_network_replaces_the_removed_one() -> None:
    store, writes = await swarm()
    (old,) = store.view().all(SwarmNetwork)
    with pytest.raises(errors.Conflict) as caught:
        await writes.create_network(ops.CreateNetwork(spec=OWN))
    assert caught.value.message == f"ingress network ({old.id}) is already present"
    await writes.remove_network(ops.RemoveNetwork(ref="ingress"))
    with pytest.raises(errors.InvalidArgument, match="ingress network cannot be attachable"):
        await writes.create_network(ops.CreateNetwork(spec=replace(OWN, attachable=True)))
    made = await writes.create_network(ops.CreateNetwork(spec=OWN))
    await writes.create_service(ops.CreateService(spec=published()))
    await Allocator(store).allocate()
    view = store.view()
    network = view.get(SwarmNetwork, made)
    assert network is not None
    assert network.vni > old.vni, "hosts may still have tasks on the old one"
    assert ingress_endpoints(store) == {made}, "nodes that had a place on the old one have one on this alone"
    service = view.service_named("web")
    assert service is not None
    assert service.endpoint is not None
    (vip,) = service.endpoint.virtual_ips
    assert (vip.network_id, vip.addr.rpartition(".")[0]) == (made, "10.11.0")
    with pytest.raises(errors.InvalidArgument, match='explicitly attached to the ingress network "my-ingress"'):
        await writes.create_service(ops.CreateService(spec=replace(spec("on"), networks=["my-ingress"])))


async def test_any_network_may_take_the_name_of_the_removed_ingress() -> None:
    store, writes = await without()
    await writes.create_network(ops.CreateNetwork(spec=NetworkSpec(name="ingress", attachable=True)))
    await writes.create_service(ops.CreateService(spec=replace(spec("on"), networks=["ingress"])))
    network = store.view().network_named("ingress")
    assert network is not None
    assert not overlay_view(network).ingress
    assert await writes.create_network(ops.CreateNetwork(spec=OWN))


async def test_nodes_receive_the_ingress_settings() -> None:
    nodes = [replace(make.node(name), status=NodeStatus(addr=f"192.168.0.{name[1]}")) for name in ("n1", "n2")]
    store, writes = await without(*nodes)
    made = await writes.create_network(ops.CreateNetwork(spec=OWN))
    await writes.create_service(ops.CreateService(spec=published()))
    await Allocator(store).allocate()
    truth = NetworkState()
    truth.refresh(store.view(), None)
    (told,) = truth.build_node_networks(store.view(), truth.needs(store.view(), "n1")).networks.values()
    assert (told.id, told.ingress, told.mtu) == (made, True, 1150)
    assert [(pool.subnet, pool.gateway) for pool in told.pools] == [("10.11.0.0/16", "10.11.0.2")]
    assert told.gate.startswith("10.11.0.")
    assert [gate.node for gate in told.ingress_endpoints] == ["192.168.0.2"]


def test_a_task_shows_ingress_subnets_only_if_the_user_chose_them() -> None:
    place = NetworkAttachment(network_id="n", addresses=["10.11.0.3/16"])
    for network, subnets in ((OWN, ["10.11.0.0/16"]), (INGRESS, None)):
        made = SwarmNetwork(id="n", spec=network, vni=300, pools=network.ipam_options.configs)
        shown = msgspec.to_builtins(attachment_view(place, made))["Network"]["Spec"]
        assert (shown["Ingress"], shown["Scope"]) == (True, "swarm")
        configs = shown["IPAMOptions"].get("Configs")
        assert (configs and [config["Subnet"] for config in configs]) == subnets


async def test_a_service_that_rolled_back_automatically_waits_for_a_new_ingress() -> None:
    model = Model()
    await model.begin(1)
    await model.settle(2)
    writes = Mutations(model.store, FakeMembers(), lambda root: "token")
    await writes.remove_network(ops.RemoveNetwork(ref="ingress"))
    service = make.service()
    await model.put_service(replace(service, spec=replace(service.spec, endpoint_spec=PUBLISHED)))
    await model.settle(10)
    assert model.counts() == {}
    await writes.create_network(ops.CreateNetwork(spec=OWN))
    await model.settle(10)
    assert model.counts() == {"svc": 1}


async def test_removing_or_creating_ingress_returns_once_all_nodes_have_applied_it() -> None:
    store, writes = await swarm()
    handlers = Convergence(store).handlers(writes.handlers())
    for operation in (ops.RemoveNetwork(ref="ingress"), ops.CreateNetwork(spec=OWN)):
        async with asyncio.TaskGroup() as group:
            answer = group.create_task(handlers[type(operation)](operation))
            for _ in range(50):
                await asyncio.sleep(0)
            assert not answer.done()
            await Allocator(store).allocate()
            async with asyncio.timeout(1):
                made = await answer
        assert ingress_endpoints(store) == ({made} if made else set())
