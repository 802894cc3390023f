"""Networks of the swarm: what is allocated, what nodes are told, and when an order to stop has to wait."""

from typing import cast

import msgspec
import pytest

from api import errors
from api.types.network import OPTION_MTU as MTU
from api.types.objects import (
    Cluster,
    Endpoint,
    Meta,
    NetworkAttachment,
    Node,
    NodeState,
    Service,
    SwarmNetwork,
    Task,
    TaskState,
    Wire,
)
from api.types.swarm import (
    ContainerSpec,
    Driver,
    EndpointSpec,
    IPAMOptions,
    IPAMPool,
    NetworkAttachmentConfig,
    NetworkSpec,
    NodeSpec,
    PortConfig,
    ServiceSpec,
    TaskSpec,
)
from manager.allocator.loop import Allocator
from manager.allocator.networks import Addresses, Exhausted, allocate_network, attach, with_virtual_ips
from manager.controlapi import networks as control
from manager.dispatcher.assignmentset import AssignmentSet
from manager.dispatcher.draining import HOLD_MAX_S, HOLD_S, LINGER_S, SETTLE_S, Draining
from manager.dispatcher.networks import NetworkState, NodeNetworks, network_difference
from manager.labels.validate import check_labels
from manager.spec.driveroptions import inner_mtu
from manager.store.memory import Change
from manager.store.transitions import Component
from tests.support.manager_networks import desired_networks, fill, make_network_state, network, node, service, task
from tests.support.manager_store import new_store

# --- allocation ---------------------------------------------------------------------------------------------------


def test_a_network_gets_a_free_id_and_a_pool_clear_of_others_and_of_the_nodes() -> None:
    taken = network("a", "10.0.1.0/24")
    made = allocate_network(SwarmNetwork(id="b", spec=NetworkSpec(name="b")), [taken], [node("n1", "10.0.0.7")], 300)
    assert isinstance(made, SwarmNetwork)
    assert (made.vni, [pool.subnet for pool in made.pools]) == (301, ["10.0.2.0/24"])
    assert made.pools[0].gateway == "10.0.2.1"


async def test_a_network_gets_the_id_that_its_user_chose() -> None:
    option = "com.docker.network.driver.overlay.vxlanid_list"
    wish = NetworkSpec(name="b", driver_configuration=Driver(options={option: "4097,4098"}))
    made = allocate_network(SwarmNetwork(id="b", spec=wish), [network("a")], [], 300)
    assert isinstance(made, SwarmNetwork)
    assert made.vni == 4097
    store, _ = new_store()
    await fill(store, made)
    with pytest.raises(errors.Conflict, match="vxlanid_list 4097 is in use by another network"):
        control.check_new(store.view(), msgspec.structs.replace(wish, name="c"))
    for wrong in ("0", "x", "16777216"):
        with pytest.raises(errors.InvalidArgument, match="a number from 1 to 16777215"):
            control.network_spec(NetworkSpec(name="n", driver_configuration=Driver(options={option: wrong})))


def test_an_invalid_address_pool_is_refused() -> None:
    spec = NetworkSpec(name="b", ipam_options=IPAMOptions(configs=[IPAMPool(subnet="10.0.1.0/31")]))
    assert isinstance(allocate_network(SwarmNetwork(id="b", spec=spec), [], []), errors.InvalidArgument)


def test_an_address_is_allocated_once_and_not_reused_at_once() -> None:
    last: dict[str, int] = {}
    addresses = Addresses([network()], [service()], [], [], last)
    given = [addresses.allocate("net") for _ in range(5)]
    assert given == ["10.1.0.3/29", "10.1.0.4/29", "10.1.0.5/29", "10.1.0.6/29", Exhausted("net")]
    freed = Addresses([network()], [service()], [task("t", "10.1.0.6")], [], {"net": last["net"] - 2})
    assert freed.allocate("net") == "10.1.0.5/29", "behind the last one first"
    assert freed.allocate("net") == "10.1.0.3/29", "then from the start"


@pytest.mark.parametrize(
    ("options", "mtu"),
    [({}, 1450), ({MTU: "1400"}, 1350), ({MTU: "1450", "encrypted": ""}, 1364)],
)
def test_the_mtu_leaves_room_for_tunnel_headers(options: dict[str, str], mtu: int) -> None:
    assert inner_mtu(NetworkSpec(driver_configuration=Driver(options=options))) == mtu


def test_an_ended_task_holds_no_address() -> None:
    ended = [task(f"t{number}", f"10.1.0.{number}", state=TaskState.FAILED) for number in (3, 4, 5, 6)]
    assert Addresses([network()], [service()], ended, []).allocate("net") == "10.1.0.3/29"


def test_a_service_keeps_its_virtual_address_and_has_none_in_dnsrr_mode() -> None:
    addresses = Addresses([network(), network("other", "10.2.0.0/29")], [service()], [], [])
    endpoint = with_virtual_ips(service().endpoint or Endpoint(), ["net", "other"], addresses)
    assert isinstance(endpoint, Endpoint)
    assert [vip.addr for vip in endpoint.virtual_ips] == ["10.1.0.2/29", "10.2.0.2/29"]
    turned = with_virtual_ips(endpoint, ["other", "net"], addresses)
    assert turned == endpoint, "scripts read the first address"
    round_robin = with_virtual_ips(Endpoint(mode="dnsrr"), ["net"], addresses)
    assert isinstance(round_robin, Endpoint)
    assert round_robin.virtual_ips == []


def test_a_task_gets_addresses_on_all_its_networks_or_on_none() -> None:
    small = Addresses([network(), network("full", "10.2.0.0/30")], [], [], [])
    assert small.allocate("full") == "10.2.0.2/30"
    wanted = {name: NetworkAttachmentConfig(target=name) for name in ("net", "full")}
    assert attach(wanted, small) == Exhausted("full")


def test_a_task_has_the_options_of_its_service_for_a_link() -> None:
    wish = NetworkAttachmentConfig(target="net", driver_opts={"com.docker.network.endpoint.ifname": "web"})
    (place,) = cast(list[NetworkAttachment], attach({"net": wish}, Addresses([network()], [], [], [])))
    assert place.driver_opts == wish.driver_opts


@pytest.mark.parametrize(
    ("pools", "address", "subnet"),
    [
        (["10.148.0.0/16"], "192.168.0.1", "10.148.0.0/20"),
        (["10.148.0.0/16"], "10.148.3.1", "10.148.16.0/20"),
        (["10.0.0.0/8"], "192.168.0.1", "10.0.0.0/16"),
        (["10.148.0.0/24"], "192.168.0.1", "10.148.0.0/26"),
        (["10.148.0.0/24", "10.149.0.0/16"], "192.168.0.1", "10.149.0.0/20"),
    ],
)
async def test_the_ingress_network_takes_a_sixteenth_of_the_users_pool(pools, address, subnet) -> None:
    store, _ = new_store()
    await fill(store, Cluster(id="c", wire=Wire(pools=pools, subnet_size=26)), node("n1", address))
    await Allocator(store).allocate()
    ingress = store.view().network_named("ingress")
    assert ingress is not None
    assert [pool.subnet for pool in ingress.pools] == [subnet]


async def test_no_automatic_subnet_is_one_that_a_waiting_network_has_chosen() -> None:
    store, _ = new_store()
    chosen = NetworkSpec(name="c", ipam_options=IPAMOptions(configs=[IPAMPool(subnet="10.148.1.0/24")]))
    networks = [
        SwarmNetwork(id=spec.name, spec=spec) for spec in (NetworkSpec(name="a"), NetworkSpec(name="b"), chosen)
    ]
    await fill(store, Cluster(id="c", wire=Wire(pools=["10.148.0.0/16"], subnet_size=24)), *networks)
    await Allocator(store).allocate()
    subnets = [store.view().network_named(name).pools[0].subnet for name in ("a", "b", "c", "ingress")]
    assert subnets == ["10.148.0.0/24", "10.148.2.0/24", "10.148.1.0/24", "10.148.16.0/20"]


async def test_the_loop_allocates_the_ingress_network_services_gateways_and_tasks() -> None:
    store, _ = new_store()
    ports = EndpointSpec(ports=[PortConfig(target_port=80, published_port=8080)])
    template = TaskSpec(networks=[NetworkAttachmentConfig(target="net")])
    wanted = SwarmNetwork(id="net", spec=NetworkSpec(name="net"))
    made = Service(id="svc", spec=ServiceSpec(name="web", endpoint_spec=ports, task_template=template))
    await fill(store, Cluster(id="c"), node("n1", "192.168.0.1"), wanted, made)
    await fill(store, Task(id="t", service_id="svc"), component=Component.ORCHESTRATOR)
    await Allocator(store).allocate()
    view = store.view()
    ingress = view.network_named("ingress")
    assert ingress is not None
    assert ingress.pools[0].subnet == "10.255.0.0/16"
    (gate,) = (view.get(Node, "n1") or node("", "")).attachments
    allocated, placed = view.get(Service, "svc"), view.get(Task, "t")
    assert allocated is not None
    assert allocated.endpoint is not None
    assert placed is not None
    assert {vip.network_id for vip in allocated.endpoint.virtual_ips} == {"net", ingress.id}
    assert [place.network_id for place in placed.networks] == [ingress.id, "net"]
    assert placed.status.state is TaskState.PENDING
    given = [*gate.addresses, *(vip.addr for vip in allocated.endpoint.virtual_ips)]
    given += [address for place in placed.networks for address in place.addresses]
    assert len(set(given)) == 5


async def test_a_task_without_an_address_says_so_and_is_placed_when_one_is_freed() -> None:
    store, _ = new_store()
    await fill(store, Cluster(id="c"), network(subnet="10.1.0.0/30"), msgspec.structs.replace(service(), endpoint=None))
    await fill(store, Task(id="t", service_id="svc"), component=Component.ORCHESTRATOR)
    allocator = Allocator(store)
    await allocator.allocate()
    waiting = store.view().get(Task, "t")
    assert waiting is not None
    assert waiting.status.state is TaskState.NEW
    assert waiting.status.err == "no available IPv4 addresses on network net"
    current = store.view().get(Service, "svc")
    assert current is not None
    round_robin = msgspec.structs.replace(current.spec, endpoint_spec=EndpointSpec(mode="dnsrr"))
    await fill(store, msgspec.structs.replace(current, spec=round_robin))
    await allocator.allocate()  # gives the VIP up
    await allocator.allocate()
    placed = store.view().get(Task, "t")
    assert placed is not None
    assert (placed.status.state, placed.status.err) == (TaskState.PENDING, "")
    assert placed.networks[0].addresses == ["10.1.0.2/30"]


# --- what users may ask for ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("spec", "kind", "words"),
    [
        (NetworkSpec(name=" "), errors.InvalidArgument, "name is empty"),
        (NetworkSpec(name="bridge"), errors.Forbidden, "predefined bridge network"),
        (
            NetworkSpec(name="n", driver_configuration=Driver(name="weave"), of_nodes=True),
            errors.NotFound,
            'plugin "weave" not found',
        ),
        (
            NetworkSpec(name="n", driver_configuration=Driver(name="bridge"), ingress=True),
            errors.Forbidden,
            "Ingress network can only be global scope network",
        ),
        (
            NetworkSpec(name="n", ipam_options=IPAMOptions(configs=[IPAMPool(gateway="10.0.0.1")])),
            errors.InvalidArgument,
            "need a Subnet",
        ),
        (
            NetworkSpec(name="n", ipam_options=IPAMOptions(configs=[IPAMPool(subnet="10.0.0.1/24")])),
            errors.InvalidArgument,
            "it should be 10.0.0.0/24",
        ),
    ],
)
def test_invalid_networks_are_refused(spec: NetworkSpec, kind: type[errors.ShoalError], words: str) -> None:
    with pytest.raises(kind, match=words):
        control.network_spec(spec)


async def test_network_names_pools_and_usage_are_checked_against_the_swarm() -> None:
    store, _ = new_store()
    await fill(store, network(), service())
    view = store.view()
    with pytest.raises(errors.Conflict, match="network with name net already exists"):
        control.check_new(view, NetworkSpec(name="net"))
    overlapping = NetworkSpec(name="n", ipam_options=IPAMOptions(configs=[IPAMPool(subnet="10.1.0.0/16")]))
    with pytest.raises(errors.Forbidden, match="Pool overlaps"):
        control.check_new(view, overlapping)
    with pytest.raises(errors.Forbidden, match="network net is in use by service svc"):
        control.check_unused(view, network())
    with pytest.raises(errors.NotFound, match="network nosuch not found"):
        control.find_network(view, "nosuch")


async def test_tasks_keep_a_network_as_long_as_they_have_a_service() -> None:
    """`docker stack rm` removes the services and then, at once, their networks."""
    left = Service(id="svc", spec=ServiceSpec(name="web"))  # an update has taken the service off the network
    present, removed = new_store()[0], new_store()[0]
    for store in (present, removed):
        placed = task("t", "10.1.0.3", state=TaskState.NEW, desired_state=TaskState.RUNNING)
        await fill(store, network(), *([left] if store is present else []))
        await fill(store, placed, component=Component.ORCHESTRATOR)
    with pytest.raises(errors.Forbidden, match="network net is in use by task t"):
        control.check_unused(present.view(), network())
    control.check_unused(removed.view(), network())


def test_an_unknown_mesh_mode_is_refused() -> None:
    for wrong in ("lokal", "Proxy", ""):
        with pytest.raises(errors.InvalidArgument, match=f"shoal.mesh: '{wrong}' is neither local nor proxy"):
            check_labels(ServiceSpec(name="s", labels={"shoal.mesh": wrong}))
    for offered in ("local", "proxy"):
        check_labels(ServiceSpec(name="s", labels={"shoal.mesh": offered}))


async def test_both_network_fields_of_a_service_spec_are_equivalent() -> None:
    store, _ = new_store()
    await fill(store, network(), network("two", "10.2.0.0/29"))
    old_place = ServiceSpec(name="s", networks=[NetworkAttachmentConfig(target="net", aliases=["a"])])
    found = control.with_networks(store.view(), old_place)
    assert (found.networks, found.task_template.networks) == (
        [],
        [NetworkAttachmentConfig(target="net", aliases=["a"])],
    )
    assert control.with_networks(store.view(), found) == found
    both = msgspec.structs.replace(found, networks=[NetworkAttachmentConfig(target="two")])
    assert control.with_networks(store.view(), both) == found, "the task template's win"


# --- what nodes are told ------------------------------------------------------------------------------------------


async def test_a_node_receives_only_the_networks_of_its_tasks() -> None:
    store, truth = await make_network_state(task("t", "10.1.0.3"))
    here, there = desired_networks(truth, store, "n1"), desired_networks(truth, store, "n2")
    assert list(here.networks) == ["net"]
    assert there == NodeNetworks()
    (entry,) = here.services.values()
    assert (entry.name, entry.vip, entry.aliases) == ("web", "10.1.0.2", ["w"])
    assert [(task.address, task.node, task.serving) for task in entry.tasks] == [("10.1.0.3", "192.168.0.1", True)]


@pytest.mark.parametrize(
    ("hostname", "told_name"),
    [
        ("mq", "mq"),
        ("a" * 254, ""),
        ('{{slice "é" 0 1}}', ""),
        ("mq-{{.Task.Slot}}-{{.Node.Hostname}}", "mq-1-"),
        ('{{index .Service.Labels "none"}}', ""),
    ],
)
async def test_nodes_hear_the_host_names_of_tasks(hostname: str, told_name: str) -> None:
    spec = TaskSpec(container_spec=ContainerSpec(hostname=hostname))
    store, truth = await make_network_state(task("t", "10.1.0.3", spec=spec))
    ((entry,), *_) = [service.tasks for service in desired_networks(truth, store, "n1").services.values()]
    assert entry.hostname == told_name


@pytest.mark.parametrize(
    ("state", "desired", "node_state", "present", "serving"),
    [
        (TaskState.RUNNING, TaskState.RUNNING, NodeState.READY, True, True),
        (TaskState.STARTING, TaskState.RUNNING, NodeState.READY, True, False),
        (TaskState.RUNNING, TaskState.SHUTDOWN, NodeState.READY, True, False),
        (TaskState.RUNNING, TaskState.RUNNING, NodeState.DOWN, True, False),
        (TaskState.PENDING, TaskState.RUNNING, NodeState.READY, False, False),
        (TaskState.FAILED, TaskState.RUNNING, NodeState.READY, False, False),
        (TaskState.ORPHANED, TaskState.SHUTDOWN, NodeState.READY, False, False),
    ],
)
async def test_only_running_tasks_that_are_not_being_stopped_get_traffic(
    state: TaskState, desired: TaskState, node_state: NodeState, present: bool, serving: bool
) -> None:
    other = task("t", "10.1.0.4", "n2", state, desired_state=desired)
    nodes = (node("n1", "192.168.0.1"), node("n2", "192.168.0.2", node_state))
    store, truth = await make_network_state(task("mine", "10.1.0.3"), other, nodes=nodes)
    (entry,) = desired_networks(truth, store, "n1").services.values()
    found = {task.id: task.serving for task in entry.tasks}
    assert found == ({"mine": True, "t": serving} if present else {"mine": True})


async def test_a_node_change_is_sent_to_others_only_if_it_has_a_gateway_on_a_network_in_use() -> None:
    store, truth = await make_network_state(task("t", "10.1.0.3"))

    def concerns(old: Node, new: Node) -> bool:
        version = truth.version
        truth.refresh(store.view(), [Change(9, "nodes", new.id, old, new)])
        return truth.version > version

    plain = node("n3", "192.168.0.3")
    assert not concerns(node("n3", ""), plain)
    empty, used = (NetworkAttachment(network_id=name, addresses=["10.1.0.6/29"]) for name in ("empty", "net"))
    assert not concerns(plain, msgspec.structs.replace(plain, attachments=[empty]))
    assert concerns(plain, msgspec.structs.replace(plain, attachments=[used]))
    assert concerns(msgspec.structs.replace(plain, attachments=[used]), plain)


async def test_a_label_moves_tcp_ports_to_the_proxy_and_back() -> None:
    def with_mesh(**labels: str) -> Service:
        ports = [PortConfig(protocol=kind, published_port=53, target_port=5353) for kind in ("tcp", "udp")]
        made = service(**labels)
        return msgspec.structs.replace(made, endpoint=Endpoint(ports=ports, virtual_ips=made.endpoint.virtual_ips))

    store, _ = new_store()
    await fill(store, network(ingress=True), node("n1", "192.168.0.1"))
    truth = NetworkState()
    found = []
    for labels in ({}, {"shoal.mesh": "proxy"}, {"shoal.mesh": "local"}):
        current = store.view().get(Service, "svc")
        made = with_mesh(**labels)
        await fill(store, made if current is None else msgspec.structs.replace(made, meta=current.meta))
        truth.refresh(store.view(), None)
        (entry,) = desired_networks(truth, store, "n1").services.values()
        found.append(
            ([port.protocol for port in entry.ports], [port.protocol for port in entry.proxied], entry.local_only)
        )
    assert found == [(["tcp", "udp"], [], False), (["udp"], ["tcp"], False), (["tcp", "udp"], [], True)]


async def test_a_port_on_chosen_addresses_is_kept_from_nodes_that_would_publish_it_everywhere() -> None:
    labels = {"shoal.publish.53": "node.labels.front", "shoal.mesh": "proxy"}
    made = service(**labels)
    ports = [PortConfig(protocol=kind, published_port=53, target_port=5353) for kind in ("tcp", "udp")]
    made = msgspec.structs.replace(made, endpoint=Endpoint(ports=ports, virtual_ips=made.endpoint.virtual_ips))
    front, six = node("n1", "192.168.0.1"), node("n2", "fd00::2")
    front = msgspec.structs.replace(front, spec=NodeSpec(labels={"front": "eth1", "other": "x"}))
    store, _ = new_store()
    await fill(store, network(ingress=True), front, six, made)
    truth = NetworkState()
    truth.refresh(store.view(), None)
    (entry,) = desired_networks(truth, store, "n1").services.values()
    assert (entry.ports, entry.proxied) == ([], [])
    assert [(port.protocol, port.at, port.proxied) for port in entry.placed] == [
        ("tcp", "node.labels.front", True),
        ("udp", "node.labels.front", False),
    ]
    (told_front,), (told_six,) = (desired_networks(truth, store, name).networks.values() for name in ("n1", "n2"))
    assert (told_front.node_labels, told_six.node_labels) == ({"front": "eth1"}, {})
    assert (told_front.mtu, told_six.mtu) == (1450, 1430), "IPv6 between the nodes needs more room"


async def test_applying_the_diff_to_the_sent_state_gives_the_desired_state() -> None:
    store, truth = await make_network_state(task("t", "10.1.0.3"))
    sent = desired_networks(truth, store, "n1")
    assert network_difference(NodeNetworks(), sent) == (
        list(sent.networks.values()),
        [],
        list(sent.services.values()),
        [],
    )
    assert network_difference(sent, sent) == ([], [], [], [])
    assert network_difference(sent, NodeNetworks()) == ([], ["net"], [], []), "services go with their network"
    version = truth.version
    truth.refresh(store.view(), [])
    assert truth.version == version


# --- draining -----------------------------------------------------------------------------------------------------


def stop(of: Task) -> Task:
    return msgspec.structs.replace(of, desired_state=TaskState.SHUTDOWN, meta=Meta(version=20))


def test_an_order_to_stop_waits_until_every_node_has_the_change() -> None:
    draining = Draining(-SETTLE_S)
    first, second = draining.open("n1"), draining.open("n2")
    running = task("t", "10.1.0.3")
    for progress in (first, second):
        progress.looked, progress.sent = 20, 20
    assert draining.must_hold_order(running, stop(running), 0.0, ["n1", "n2"])
    draining.acknowledge("n1", 20, 0.1)
    assert draining.must_hold_order(running, stop(running), 0.1, ["n1", "n2"])
    draining.acknowledge("n2", 25, 0.2)
    assert draining.must_hold_order(running, stop(running), 0.2, ["n1", "n2"]), "packets are on their way"
    assert not draining.must_hold_order(running, stop(running), 0.2 + LINGER_S, ["n1", "n2"])


def test_a_node_that_hangs_or_leaves_is_not_waited_for_long() -> None:
    draining = Draining(0.0)
    progress = draining.open("n1")
    running = task("t", "10.1.0.3")
    assert draining.must_hold_order(running, stop(running), 10.0, ["n1"])
    assert not draining.must_hold_order(running, stop(running), 10.0 + HOLD_S, ["n1"])
    other = task("u", "10.1.0.4")
    assert draining.must_hold_order(other, stop(other), 20.0, ["n1"])
    draining.close("n1", progress)
    assert draining.must_hold_order(other, stop(other), 20.0, ["n1"]), "it may be back at once"
    assert draining.must_hold_order(other, stop(other), 20.1, []), "it is down"
    assert not draining.must_hold_order(other, stop(other), 20.1 + LINGER_S, [])


@pytest.mark.parametrize(
    ("acknowledged", "released_s"),
    [
        pytest.param(lambda now_s: 8 + now_s, 13, id="catches up after 12 s, and later changes are still missing"),
        pytest.param(lambda now_s: min(now_s, 7), 7 + HOLD_S, id="hangs after 7 s, but sends heartbeats"),
        pytest.param(lambda now_s: now_s // 3, HOLD_MAX_S, id="is too slow"),
    ],
)
def test_an_order_to_stop_waits_for_a_node_that_applies_earlier_changes(acknowledged, released_s, caplog) -> None:
    draining = Draining(-SETTLE_S)
    for node_id in ("slow", "fast"):
        progress = draining.open(node_id)
        progress.looked = progress.sent = 1000
    running = task("t", "10.1.0.3")

    def holds(now_s: int) -> bool:
        draining.acknowledge("slow", acknowledged(now_s), now_s)
        draining.acknowledge("fast", 20 + now_s, now_s)
        return draining.must_hold_order(running, stop(running), now_s, ["slow", "fast"])

    assert next(now_s for now_s in range(100) if not holds(now_s)) == released_s
    assert caplog.text.endswith("task=t nodes=slow\n") is (acknowledged(released_s) < 20)


def test_a_new_leader_waits_for_the_nodes_to_come_to_it() -> None:
    draining = Draining(100.0)
    here = draining.open("n1")
    here.looked = here.sent = here.acknowledged = 20
    running = task("t", "10.1.0.3")
    assert draining.must_hold_order(running, stop(running), 100.1, ["n1", "n2"])
    came = draining.open("n2")
    came.looked = came.sent = 21
    assert draining.must_hold_order(running, stop(running), 102.0, ["n1", "n2"])
    draining.acknowledge("n2", 21, 102.1)
    assert draining.must_hold_order(running, stop(running), 102.1, ["n1", "n2"])
    assert not draining.must_hold_order(running, stop(running), 102.1 + LINGER_S, ["n1", "n2"])
    other = task("u", "10.1.0.4")
    assert draining.must_hold_order(other, stop(other), 100.0, ["n1", "n2", "n3"])
    assert not draining.must_hold_order(other, stop(other), 100.0 + SETTLE_S, ["n1", "n2", "n3"]), "n3 is dead"


def test_tasks_that_serve_nobody_are_stopped_at_once() -> None:
    draining = Draining(0.0)
    draining.open("n1")
    alone = msgspec.structs.replace(task("t", "10.1.0.3"), networks=[])
    starting = task("t", "10.1.0.3", state=TaskState.STARTING)
    assert not draining.must_hold_order(alone, stop(alone), 0.0, ["n1"])
    assert not draining.must_hold_order(starting, stop(starting), 0.0, ["n1"])
    assert not draining.must_hold_order(None, stop(starting), 0.0, ["n1"])


async def test_the_first_message_holds_orders_to_stop_back_too() -> None:
    """As after a change of the leader: the task serves, and was to end when the last one died."""
    ending = task("t", "10.1.0.3", desired_state=TaskState.SHUTDOWN)
    over = task("u", "10.1.0.4", state=TaskState.FAILED, desired_state=TaskState.SHUTDOWN)
    store, truth = await make_network_state(ending, over)
    draining = Draining(100.0)
    orders = AssignmentSet("n1", truth, draining, store.clock.now_ns)
    first = orders.complete_message(store.view(), 100.0)
    assert {task.id: task.desired_state for task in first.update_tasks} == {
        "t": TaskState.RUNNING, "u": TaskState.SHUTDOWN,
    }  # fmt: skip
    (entry,) = first.update_services
    assert [task.serving for task in entry.tasks] == [False], "it has left the tables already"
    assert orders.retry_s is not None
    assert orders.next(store.view(), 101.0) == []
    for node_id in ("n1", "n2"):
        progress = draining.open(node_id)
        progress.looked = progress.sent = progress.acknowledged = store.view().index
    assert orders.next(store.view(), 101.1) == []
    (change,) = orders.next(store.view(), 101.1 + LINGER_S)
    assert [(task.id, task.desired_state) for task in change.update_tasks] == [("t", TaskState.SHUTDOWN)]
    assert orders.retry_s is None
