"""Who is on a swarm's network, as an inspection shows it."""

import msgspec
import pytest

from api.errors import NotSupported
from api.server.convert.network import list_members, list_peers, list_services
from api.server.convert.overlay import attachment_view, network_spec, overlay_view
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from api.types.objects import (
    Endpoint,
    NetworkAttachment,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    SwarmNetwork,
    Task,
    TaskState,
    TaskStatus,
    VirtualIP,
)
from api.types.swarm import IPAMPool, NetworkSpec, PortConfig, ServiceSpec

NODES = [
    Node(
        id=f"n{number}",
        description=NodeDescription(hostname=f"host{number}"),
        status=NodeStatus(addr=f"10.9.0.{number}"),
    )
    for number in (1, 2)
]


def task(name: str, network: str, state: TaskState = TaskState.RUNNING) -> Task:
    place = NetworkAttachment(network_id=network, addresses=["10.0.0.5/24"])
    return Task(
        id=name,
        service_id="s",
        service_name="web",
        slot=1,
        node_id="n1",
        status=TaskStatus(state=state),
        networks=[place],
    )


@pytest.mark.promise(
    "1.25/networks.inspect.response.Peers",
    "1.28/networks.inspect.response.Services",
    "1.28/networks.inspect.query.verbose",
)
def test_a_network_view_lists_its_live_tasks_and_services() -> None:
    on = list_members("net", [task("a", "net"), task("b", "other"), task("c", "net", TaskState.FAILED)])
    assert [(network.id, address) for network, address in on] == [("a", "10.0.0.5")]
    assert msgspec.to_builtins(list_peers("net", on, NODES)) == [{"Name": "host1-n1", "IP": "10.9.0.1"}]
    gate = msgspec.structs.replace(NODES[1], attachments=[NetworkAttachment(network_id="net")])
    assert [peer.name for peer in list_peers("net", [], [NODES[0], gate])] == ["host2-n2"]
    endpoint = Endpoint(
        ports=[PortConfig(target_port=80, published_port=8080)],
        virtual_ips=[VirtualIP(network_id="net", addr="10.0.0.2/24")],
    )
    known = [
        Service(id="s", spec=ServiceSpec(name="web"), endpoint=endpoint),
        Service(id="t", spec=ServiceSpec(name="elsewhere")),
    ]
    plain = overlay_view(SwarmNetwork(id="net", spec=NetworkSpec(name="own")))
    shown = msgspec.to_builtins(list_services(plain, on, known, NODES))
    assert shown == {
        "web": {
            "VIP": "10.0.0.2",
            "Ports": [],
            "LocalLBIndex": 0,
            "Tasks": [
                {"Name": "web.1.a", "EndpointID": "a", "EndpointIP": "10.0.0.5", "Info": {"Host IP": "10.9.0.1"}}
            ],
        }
    }
    mesh = overlay_view(SwarmNetwork(id="net", spec=NetworkSpec(name="ingress", ingress=True)))
    assert list_services(mesh, on, known, NODES)["web"].ports == ["Target: 80, Publish: 8080"]


def test_a_network_with_ipv6_shows_subnets_and_addresses_of_both_kinds() -> None:
    wish = IPAM(config=[IPAMConfig(subnet="fd00:77::/64")])
    spec = network_spec(NetworkCreate(name="six", driver="overlay", enable_ipv6=True, ipam=wish))
    pools = [IPAMPool(subnet="10.0.1.0/24", gateway="10.0.1.1")]
    net = SwarmNetwork(id="net", spec=spec, vni=300, pools=pools, pool6=IPAMPool(subnet="fd00:77::/64", gateway="::1"))
    shown = overlay_view(net)
    assert shown.enable_ipv6
    assert [config.subnet for config in shown.ipam.config or ()] == ["10.0.1.0/24", "fd00:77::/64"]
    place = NetworkAttachment(network_id="net", addresses=["10.0.1.5/24", "fd00:77::a00:105/64"])
    view = attachment_view(place, net)
    assert view.addresses == place.addresses
    assert view.network.spec["IPv6Enabled"] is True


def test_an_overlay_without_ipv4_is_refused() -> None:
    with pytest.raises(NotSupported, match="EnableIPv4"):
        network_spec(NetworkCreate(name="net", driver="overlay", enable_ipv4=False, enable_ipv6=True))
