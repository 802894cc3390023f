"""What IPv6 adds to the decisions of networking. What the kernel makes of them is in
tests/integration/networks/test_ipv6.py."""

import random
import socket
import struct
from ipaddress import IPv6Address, IPv6Network, ip_address

import dns.message
import msgspec
import pytest

from api.errors import Conflict, Forbidden, InvalidArgument, NotSupported, Unavailable
from api.rules.network.ipam import AddressPools, choose_local, make_subnet6
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings, PortBinding
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from base.ids import hex_id
from tests.ports import free_port
from tests.support.dns import answer
from worker.engine.networks import addresses
from worker.engine.networks.dns.responses import Reply
from worker.engine.networks.dns.table import NameTable
from worker.engine.networks.firewall.rules import (
    IPV6,
    bridge_set_elements,
    ipv4_bridge_rules,
    ipv6_bridge_rules,
    publish,
    unpublish,
)
from worker.engine.networks.kernel.conntrack import leads_to_port, tuple_if_within
from worker.engine.networks.model import EndpointRecord, NetworkRecord, PublishedPort, SandboxRecord
from worker.engine.networks.ports.allocator import HostPorts, PortInUse, PortRequest, port_requests
from worker.engine.networks.store import NetworkStore, to_api_network

# --- addresses ------------------------------------------------------------------------------------------------------


def test_the_lowest_free_address_of_a_subnet_too_large_to_walk() -> None:
    subnet = make_subnet6("fd00::/64", "", "", {"printer": "fd00::3"})
    assert str(subnet.gateway) == "fd00::1"
    assert [str(subnet.allocate()) for _ in range(3)] == ["fd00::2", "fd00::4", "fd00::5"]
    subnet.release(IPv6Address("fd00::4"))
    assert str(subnet.allocate()) == "fd00::4"
    assert str(subnet.allocate(IPv6Address("fd00::abcd:0:0:1"))) == "fd00::abcd:0:0:1"
    for taken in ("fd00::", "fd00::1", "fd00::3", "fd00::4"):
        with pytest.raises(Conflict, match="Address already in use"):
            subnet.allocate(IPv6Address(taken))


def test_a_range_of_ipv6_runs_out() -> None:
    subnet = make_subnet6("fd00::/64", "fd00::9", "fd00::100/127")
    assert [str(subnet.allocate()) for _ in range(2)] == ["fd00::100", "fd00::101"]
    with pytest.raises(Unavailable, match="no available IPv6 addresses"):
        subnet.allocate()


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (("fd00::1/64",), "it should be fd00::/64"),
        (("fd00::/128",), "too small"),
        (("fd00::/64", "fd01::1"), "invalid gateway"),
        (("fd00::/64", "10.0.0.1"), "not an IPv6 address"),
        (("fd00::/64", 'fd00::1%"; flush ruleset'), "not an IPv6 address"),
        (("fd00::/64", "", "fd01::/80"), "invalid ip-range"),
    ],
)
def test_invalid_subnets_are_refused_with_a_reason(arguments: tuple[str, ...], text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        make_subnet6(*arguments)  # type: ignore[arg-type]


def test_unique_local_subnets_are_random_and_unused() -> None:
    digits = hex_id()
    first = choose_local(digits, [])
    assert (first.prefixlen, str(first)[:2]) == (64, "fd")
    assert first.subnet_of(IPv6Network("fd00::/8"))
    assert not choose_local(digits, [first]).overlaps(first)
    with pytest.raises(Unavailable):
        choose_local(digits, [IPv6Network("fd00::/8")])


# --- networks -------------------------------------------------------------------------------------------------------


@pytest.fixture
def catalog() -> NetworkStore:
    return NetworkStore()


def plan(catalog: NetworkStore, *configs: IPAMConfig, ipv6: bool = True, name: str = "six") -> NetworkRecord:
    body = NetworkCreate(name=name, enable_ipv6=ipv6, ipam=IPAM(config=list(configs)))
    made = catalog.plan(body, hex_id(), 1, AddressPools(), [])
    catalog.add(made)
    return made


@pytest.mark.promise("networks.create.b12")
def test_a_dual_stack_network_is_shown(catalog: NetworkStore) -> None:
    four = IPAMConfig(subnet="10.9.0.0/24", gateway="10.9.0.9")
    six = IPAMConfig(subnet="fd00:9::/64", ip_range="fd00:9::100/120", auxiliary_addresses={"a": "fd00:9::7"})
    made = plan(catalog, six, four)
    view = msgspec.to_builtins(to_api_network(made, []))
    assert view["EnableIPv6"] is True
    assert view["IPAM"]["Config"] == [
        {"Subnet": "10.9.0.0/24", "Gateway": "10.9.0.9"},
        {
            "Subnet": "fd00:9::/64",
            "IPRange": "fd00:9::100/120",
            "Gateway": "fd00:9::100",
            "AuxiliaryAddresses": {"a": "fd00:9::7"},
        },
    ]


def test_an_ipv6_subnet_without_the_flag_is_shown_but_unused(catalog: NetworkStore) -> None:
    made = plan(catalog, IPAMConfig(subnet="fd00:9::/64"), ipv6=False)
    view = msgspec.to_builtins(to_api_network(made, []))
    assert view["EnableIPv6"] is False
    assert view["IPAM"]["Config"][1] == {"Subnet": "fd00:9::/64"}
    assert catalog.subnets6 == {}
    assert plan(catalog, IPAMConfig(subnet="fd00:9::/64"), name="other").ipv6


@pytest.mark.parametrize(
    ("configs", "kind", "text"),
    [
        ((IPAMConfig(subnet="fd00:9::/80"),), Forbidden, "Pool overlaps"),
        ((IPAMConfig(subnet="fd01::/64"), IPAMConfig(subnet="fd02::/64")), NotSupported, "more than one subnet"),
        ((IPAMConfig(subnet="fe80::/64"),), InvalidArgument, "no addresses for a network"),
        ((IPAMConfig(subnet="ff02::/64"),), InvalidArgument, "no addresses for a network"),
        ((IPAMConfig(gateway="fd00::1"),), InvalidArgument, "need a Subnet"),
    ],
)
def test_invalid_networks_are_refused(
    catalog: NetworkStore, configs: tuple[IPAMConfig, ...], kind: type[Exception], text: str
) -> None:
    plan(catalog, IPAMConfig(subnet="fd00:9::/64"), name="first")
    with pytest.raises(kind, match=text):
        plan(catalog, *configs)


def test_records_of_an_earlier_version_are_ipv4_alone() -> None:
    old = {"id": "n", "name": "blue", "driver": "bridge", "subnet": "10.0.0.0/24", "gateway": "10.0.0.1"}
    network = msgspec.msgpack.decode(msgspec.msgpack.encode(old), type=NetworkRecord)
    assert (network.ipv6, network.pool6) == (False, None)
    endpoint = {"id": "e", "network_id": "n", "network_name": "blue", "address": "10.0.0.2"}
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(endpoint), type=EndpointRecord).addresses == ("10.0.0.2",)


# --- containers -----------------------------------------------------------------------------------------------------


def wish(**fields: object) -> EndpointSettings:
    return EndpointSettings(ipam_config=EndpointIPAMConfig(**fields))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        (wish(ipv6_address="fd01::2"), "contain the IP address fd01::2"),
        (wish(ipv6_address="10.0.0.2"), "invalid IPv6 address: 10.0.0.2"),
        (wish(link_local_ips=["10.0.0.2"]), "invalid link-local IP address: 10.0.0.2"),
        (wish(link_local_ips=["nope"]), "invalid link-local IP address: nope"),
        (wish(link_local_ips=["fe80::1%eth0"]), "invalid link-local IP address"),
    ],
)
def test_invalid_addresses_are_refused(catalog: NetworkStore, settings: EndpointSettings, text: str) -> None:
    made = plan(catalog, IPAMConfig(subnet="fd00:9::/64"))
    with pytest.raises(InvalidArgument, match=text):
        addresses.parse_request(made, settings, catalog)


def test_a_network_without_ipv6_has_no_such_addresses(catalog: NetworkStore) -> None:
    made = plan(catalog, ipv6=False)
    assert addresses.parse_request(made, wish(link_local_ips=["169.254.1.1"]), catalog).link_local == ("169.254.1.1",)
    for settings in (wish(ipv6_address="fd00::2"), wish(link_local_ips=["fe80::2"])):
        with pytest.raises(InvalidArgument) as refused:
            addresses.parse_request(made, settings, catalog)
        assert refused.value.legacy_message.endswith("network six has no IPv6")


def test_all_that_is_wrong_is_reported_at_once(catalog: NetworkStore) -> None:
    made = plan(catalog, IPAMConfig(subnet="fd00:9::/64"))
    with pytest.raises(InvalidArgument) as refused:
        addresses.parse_request(
            made, wish(ipv4_address="bad", ipv6_address="fd01::2", link_local_ips=["none"]), catalog
        )
    assert refused.value.message.splitlines() == [
        "invalid endpoint settings:",
        "* invalid IPv4 address: bad",
        "* invalid link-local IP address: none",
        "* no configured subnet or ip-range contain the IP address bad",
        "* no configured subnet or ip-range contain the IP address fd01::2",
    ]
    assert refused.value.legacy_message == "invalid IPv4Address 'bad': not an IPv4 address"


def test_of_two_addresses_none_is_kept_when_one_is_taken(catalog: NetworkStore) -> None:
    made = plan(catalog, IPAMConfig(subnet="fd00:9::/64"))
    want = addresses.parse_request(made, wish(ipv6_address="fd00:9::5"), catalog)
    addresses.allocate(made, want, catalog)
    before = set(catalog.subnets[made.id].used)
    with pytest.raises(Conflict):
        addresses.allocate(made, want, catalog)
    assert catalog.subnets[made.id].used == before


def test_a_full_network_is_named(catalog: NetworkStore) -> None:
    made = plan(catalog, IPAMConfig(subnet="10.9.0.0/30"), ipv6=False)
    addresses.allocate(made, addresses.AddressRequest(), catalog)
    with pytest.raises(Unavailable) as refused:
        addresses.allocate(made, addresses.AddressRequest(), catalog)
    assert refused.value.message == f"no available IPv4 addresses on this network's address pools: six ({made.id})"


def test_names_are_answered_in_the_family_that_is_asked_for() -> None:
    table = NameTable()
    there = EndpointRecord(
        id="e", network_id="n", network_name="blue", address="10.0.0.2", address6="fd00::2", names=("web",)
    )
    table.add(there)
    box = SandboxRecord(id="s", container_id="c", container_name="x", mode="bridge", directory="/x", endpoints=(there,))

    def ask(name: str, kind: str) -> list[str]:
        question = dns.message.make_query(name, kind).to_wire()
        got = answer(
            question, lambda n: table.lookup(box, n), lambda a: table.reverse_lookup(box, a), random.Random(1), udp=True
        )
        assert isinstance(got, Reply)
        return [item.to_text() for rrset in dns.message.from_wire(got.wire).answer for item in rrset]

    assert ask("web", "A") == ["10.0.0.2"]
    assert ask("web", "AAAA") == ["fd00::2"]
    assert ask(f"2.{'0.' * 27}0.0.d.f.ip6.arpa", "PTR") == ["web.blue."]
    table.remove(there)
    assert table.lookup(box, "web") is None
    assert table.reverse_lookup(box, "fd00::2") is None


# --- ports ----------------------------------------------------------------------------------------------------------


def test_a_binding_without_an_address_is_for_both_families() -> None:
    asked = {"80/tcp": [PortBinding(host_port="8080"), PortBinding(host_ip="fd00::0:9", host_port="81")]}
    assert port_requests(asked, [], publish_all=False, ipv6=True) == [
        PortRequest("tcp", 80, "0.0.0.0", range(8080, 8081), "::"),
        PortRequest("tcp", 80, "fd00::9", range(81, 82)),
    ]
    (named,) = port_requests({"80": [PortBinding(host_ip="0.0.0.0")]}, [], publish_all=False, ipv6=True)
    assert named.twin == ""
    (default,) = port_requests({"80": [PortBinding()]}, [], publish_all=False, default_ip="127.0.0.1", ipv6=True)
    assert default.host_ips == ("127.0.0.1",)


@pytest.mark.parametrize("text", ["::1", "fd00::9"])
def test_unsupported_ipv6_port_bindings_are_refused(text: str) -> None:
    with pytest.raises(NotSupported, match="IPv6"):
        port_requests({"80": [PortBinding(host_ip=text)]}, [], publish_all=False, ipv6=text == "::1")


def test_ports_are_allocated_per_family_and_dual_stack_bindings_get_one_number() -> None:
    port = free_port()
    ports = HostPorts()
    only = range(port, port + 1)
    try:
        assert ports.reserve(PortRequest("tcp", 80, "::", only)) == port
        assert ports.reserve(PortRequest("tcp", 80, "127.0.0.1", only)) == port
        for address in ("::", "fd00::9"):
            with pytest.raises(PortInUse, match="already allocated"):
                ports.reserve(PortRequest("tcp", 80, address, only))
        ports.release_port("tcp", "127.0.0.1", port)
        with pytest.raises(PortInUse, match="already allocated"):
            ports.reserve(PortRequest("tcp", 80, "0.0.0.0", only, "::"))
        ports.release_port("tcp", "::", port)
        assert ports.reserve(PortRequest("tcp", 80, "0.0.0.0", only, "::")) == port
    finally:
        ports.close()


def test_a_dual_stack_binding_is_released_if_one_family_fails() -> None:
    with socket.socket(socket.AF_INET6) as other:
        other.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        port = free_port()
        other.bind(("::", port))
        other.listen()
        ports = HostPorts()
        with pytest.raises(PortInUse, match="address already in use"):
            ports.reserve(PortRequest("tcp", 80, "0.0.0.0", range(port, port + 1), "::"))
        with socket.create_server(("0.0.0.0", port)):
            pass


# --- rules ----------------------------------------------------------------------------------------------------------

WEB4 = PublishedPort(protocol="tcp", host_ip="0.0.0.0", host_port=8080, container_ip="10.9.0.2", container_port=80)
WEB6 = PublishedPort(protocol="tcp", host_ip="::", host_port=8080, container_ip="fd00:9::2", container_port=80)
AT6 = PublishedPort(protocol="udp", host_ip="fd00:9::1", host_port=53, container_ip="fd00:9::2", container_port=53)


def test_each_port_is_in_the_table_of_its_family() -> None:
    assert publish("t", [WEB4, WEB6, AT6]).splitlines() == [
        "add element ip t tcp_any { 8080 : 10.9.0.2 . 80 }",
        "add element ip6 t tcp_any { 8080 : fd00:9::2 . 80 }",
        "add element ip6 t udp_at { fd00:9::1 . 53 : fd00:9::2 . 53 }",
    ]
    assert unpublish("t", [WEB6]).splitlines()[1] == "delete element ip6 t tcp_any { 8080 }"


def test_the_ipv6_table_lists_its_networks_and_isolates_the_others(catalog: NetworkStore) -> None:
    six = plan(catalog, IPAMConfig(subnet="fd00:9::/64"))
    four = plan(catalog, ipv6=False, name="four")
    elements = bridge_set_elements(ipv6_bridge_rules([six, four]), IPV6)
    assert {(name, key) for name, key, _ in elements if name in ("internal", "masqueraded", "subnets")} == {
        ("internal", f'"{four.bridge}"'),
        ("masqueraded", "fd00:9::/64"),
        ("subnets", "fd00:9::/64"),
    }
    assert not [key for _, key, _ in bridge_set_elements(ipv4_bridge_rules([six, four])) if "fd00" in key]


def attribute(kind: int, *data: bytes) -> bytes:
    body = b"".join(data)
    return struct.pack("=HH", 4 + len(body), kind) + body + bytes(-len(body) % 4)


def flow(source: str, target: str, port: int, protocol: int = socket.IPPROTO_UDP) -> bytes:
    """The original tuple of a conntrack entry."""
    first = 1 if ip_address(source).version == 4 else 3
    ends = attribute(1, attribute(first, ip_address(source).packed), attribute(first + 1, ip_address(target).packed))
    return attribute(1, ends, attribute(2, attribute(1, bytes((protocol,))), attribute(3, port.to_bytes(2, "big"))))


def test_flows_of_both_families_are_found() -> None:
    entry = flow("fd00:9::2", "2001:db8::1", 53)
    assert tuple_if_within(entry, IPv6Network("fd00:9::/64"))
    assert not tuple_if_within(entry, IPv6Network("fd00:8::/64"))
    assert not tuple_if_within(flow("10.0.0.1", "10.0.0.2", 53), IPv6Network("::/0"))
    for one in (entry, flow("10.0.0.1", "10.0.0.2", 53)):
        assert leads_to_port(one, {53})
        assert not leads_to_port(one, {54})
    assert not leads_to_port(flow("10.0.0.1", "10.0.0.2", 53, socket.IPPROTO_TCP), {53})
