"""The records of containers that join and leave networks."""

from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings, PortBinding
from worker.engine.containers.lifecycle.namespaces import without_ipv6
from worker.engine.interfaces import NetworkRequest
from worker.engine.networks import addresses, validate
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.model import NetworkRecord, PoolRecord, PublishedPort, SandboxRecord
from worker.engine.networks.ports import mapper as port_mapper
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sandbox.views import to_view
from worker.engine.networks.store import NetworkStore

TAKEN = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.2.0.9"))


@pytest.fixture
def catalog() -> NetworkStore:
    """The networks one, two and three, and `inner`, which is internal."""
    made = NetworkStore()
    for number, name in enumerate(("one", "two", "three", "inner"), start=1):
        subnet, gateway = f"10.{number}.0.0/24", f"10.{number}.0.1"
        made.add(
            NetworkRecord(
                id=name, name=name, driver="bridge", bridge=name, subnet=subnet, gateway=gateway,
                internal=name == "inner",
            )
        )  # fmt: skip
    made.subnets["two"].used.add(IPv4Address("10.2.0.9"))
    return made


def start(catalog: NetworkStore, *names: str, **wishes: EndpointSettings) -> SandboxRecord:
    endpoints = {name: wishes.get(name, EndpointSettings()) for name in names}
    request = NetworkRequest("c" * 64, "web", "web", mode=names[0], endpoints=endpoints)
    return sandbox_plan.plan_sandbox(request, [catalog.resolve(name) for name in names], catalog, Path("/n"), "")


def used(catalog: NetworkStore) -> dict[str, int]:
    return {name: len(subnet.used) for name, subnet in catalog.subnets.items()}


def test_a_container_that_cannot_have_all_its_addresses_has_none(catalog: NetworkStore) -> None:
    before = used(catalog)
    with pytest.raises(Conflict, match="Address already in use"):
        start(catalog, "one", "two", two=TAKEN)
    assert used(catalog) == before


def test_a_running_container_joins_a_network_like_a_starting_one_but_for_its_hardware_address(
    catalog: NetworkStore,
) -> None:
    wish = EndpointSettings(mac_address="02-00-00-00-00-AA", aliases=["also"])
    running = sandbox_plan.with_network(start(catalog, "one"), catalog.resolve("two"), wish, catalog)
    started = start(catalog, "one", "three", three=wish)
    late, early = running.endpoints[1], started.endpoints[1]
    assert (late.interface, late.aliases) == ("eth1", ("also", "c" * 12, "web"))
    assert (early.interface, early.aliases) == (late.interface, late.aliases)
    assert (early.mac, late.mac[:6]) == ("02:00:00:00:00:aa", "02:42:")  # as with dockerd


def test_invalid_connects_and_disconnects_are_refused_without_leaking_addresses(catalog: NetworkStore) -> None:
    running = start(catalog, "one")
    before = used(catalog)
    with pytest.raises(Forbidden, match="already exists in network one"):
        sandbox_plan.with_network(running, catalog.resolve("one"), EndpointSettings(), catalog)
    with pytest.raises(Forbidden, match="sharing network namespace"):
        sandbox_plan.with_network(replace(running, mode="host"), catalog.resolve("two"), EndpointSettings(), catalog)
    with pytest.raises(NotFound, match="is not connected to network two"):
        sandbox_plan.without_network(running, catalog.resolve("two"), catalog)
    assert used(catalog) == before


def test_published_ports_follow_the_endpoints_that_are_left(catalog: NetworkStore) -> None:
    running = start(catalog, "one", "inner", "two")
    port = PublishedPort(
        protocol="tcp", host_ip="0.0.0.0", host_port=80, container_ip=running.endpoints[0].address, container_port=80
    )
    running = replace(running, published=(port,))
    assert port_mapper.retarget_ports(running) == running
    rest = port_mapper.retarget_ports(sandbox_plan.without_network(running, catalog.resolve("one"), catalog))
    assert [port.container_ip for port in rest.published] == ["10.2.0.2"], "an internal network publishes nothing"
    left = sandbox_plan.subtract(running, rest)
    assert ([made.network_name for made in left.endpoints], left.published) == (["one"], (port,))
    last = port_mapper.retarget_ports(sandbox_plan.without_network(rest, catalog.resolve("two"), catalog))
    assert last.published == ()


def test_ports_are_shown_as_far_as_a_network_can_publish_them(catalog: NetworkStore) -> None:
    running = replace(start(catalog, "one"), exposed=("53/udp",))
    assert to_view(running).ports == {"53/udp": None}
    alone = sandbox_plan.without_network(running, catalog.resolve("one"), catalog)
    assert to_view(alone).ports == {}
    inside = sandbox_plan.with_network(alone, catalog.resolve("inner"), EndpointSettings(), catalog)
    assert to_view(inside).ports == {}


def test_a_container_of_an_earlier_release_starts_with_aliases_on_the_default_bridge() -> None:
    bridge = NetworkRecord(
        id="b", name="bridge", driver="bridge", bridge="shoal0", subnet="10.9.0.0/24", gateway="10.9.0.1"
    )
    made = NetworkStore()
    made.add(bridge)
    assert bridge.predefined
    with pytest.raises(InvalidArgument, match="network-scoped alias"):
        addresses.parse_request(bridge, EndpointSettings(aliases=["db"]), made)
    assert start(made, "bridge", bridge=EndpointSettings(aliases=["db"])).endpoints[0].address == "10.9.0.2"


@pytest.mark.parametrize("name", ["bridge", "host", "none"])
def test_settings_that_earlier_releases_accepted_are_refused_only_for_new_containers(name: str) -> None:
    made = NetworkStore()
    driver = {"none": "null"}.get(name, name)
    subnet, gateway = ("10.9.0.0/24", "10.9.0.1") if name == "bridge" else ("", "")
    made.add(network := NetworkRecord(id="n", name=name, driver=driver, subnet=subnet, gateway=gateway))
    wish = EndpointSettings(aliases=["db"])
    if name != "bridge":
        wish = replace(wish, ipam_config=EndpointIPAMConfig(ipv4_address="10.1.1.1", link_local_ips=["10.1.1.1"]))
    request = NetworkRequest("c" * 64, "web", "web", mode=name, endpoints={name: wish})
    with pytest.raises(InvalidArgument, match=f"invalid config for network {name}"):
        validate.check(request, made, NetworkConfig())
    assert validate.check(request, made, NetworkConfig(), stored=True) == [network]


def _later(**addresses: Any) -> dict[str, Any]:
    return {"endpoints": {"later": EndpointSettings(ipam_config=EndpointIPAMConfig(**addresses))}}


@pytest.mark.parametrize(
    ("wish", "text"),
    [
        (_later(ipv4_address="x"), "network later: invalid endpoint settings:\ninvalid IPv4 address: x$"),
        (_later(ipv6_address="10.1.1.1"), "invalid IPv6 address: 10.1.1.1$"),
        (_later(link_local_ips=["x"]), "invalid link-local IP address: x$"),
        ({"dns": ["nope"]}, "nope"),
        ({"extra_hosts": ["h:nope"]}, "nope"),
        ({"mac_address": "nope"}, "nope"),
        ({"ports": {"80/tcp": [PortBinding(host_port="70000")]}}, "70000"),
    ],
)
def test_a_missing_network_excuses_no_impossible_setting(
    catalog: NetworkStore, wish: dict[str, Any], text: str
) -> None:
    request = NetworkRequest("c" * 64, "web", "web", mode="later", **wish)
    with pytest.raises(InvalidArgument, match=text):
        validate.check(request, catalog, NetworkConfig())


def test_any_address_may_be_asked_of_a_missing_network(catalog: NetworkStore) -> None:
    wish = _later(ipv4_address="192.0.2.9", ipv6_address="2001:db8::9", link_local_ips=["fe80::9"])
    with pytest.raises(NotFound, match="network later not found"):
        validate.check(NetworkRequest("c" * 64, "web", "web", mode="later", **wish), catalog, NetworkConfig())


def test_a_container_whose_sysctls_switch_ipv6_off_gets_no_such_address() -> None:
    both = NetworkRecord(
        id="n", name="n", driver="bridge", bridge="n", subnet="10.9.0.0/24", gateway="10.9.0.1",
        ipv6=True, pool6=PoolRecord(subnet="2001:db8::/64", gateway="2001:db8::1"),
    )  # fmt: skip
    made = NetworkStore()
    made.add(both)
    request = NetworkRequest("c" * 64, "web", "web", mode="n")
    found = [
        sandbox_plan.plan_sandbox(variant, [both], made, Path("/n"), "").endpoints[0]
        for variant in (request, msgspec.structs.replace(request, without_ipv6=True))
    ]
    assert [(endpoint.address6, endpoint.gateway6) for endpoint in found] == [("2001:db8::2", "2001:db8::1"), ("", "")]


@pytest.mark.parametrize(
    ("link", "value", "off"), [("all", "1", True), ("lo", "1", True), ("default", "1", False), ("all", "0", False)]
)
def test_ipv6_is_off_where_the_loopback_has_none(link: str, value: str, off: bool) -> None:
    assert without_ipv6({f"net.ipv6.conf.{link}.disable_ipv6": value}) is off


def test_the_next_owner_of_an_address_does_not_get_a_copied_mac_address(catalog: NetworkStore) -> None:
    (old,) = start(catalog, "one").endpoints
    addresses.release([old], catalog)
    (neighbor,) = start(catalog, "one").endpoints
    (recreated,) = start(catalog, "one", one=EndpointSettings(mac_address=old.mac)).endpoints
    assert neighbor.address == old.address
    assert neighbor.mac != recreated.mac == old.mac


def test_no_two_endpoints_of_a_network_have_one_mac_address(catalog: NetworkStore) -> None:
    wish = EndpointSettings(mac_address="02:42:0a:01:00:09")
    first = start(catalog, "one", one=wish)
    before = used(catalog)
    with pytest.raises(Conflict, match="MAC address 02:42:0a:01:00:09 is already in use on network one"):
        start(catalog, "one", one=wish)
    assert used(catalog) == before
    assert start(catalog, "two", two=wish).endpoints[0].mac == wish.mac_address
    fixed = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.1.0.9"))
    second = start(catalog, "one", one=fixed)
    assert second.endpoints[0].mac != wish.mac_address
    addresses.release([*first.endpoints, *second.endpoints], catalog)
    assert start(catalog, "one", one=fixed).endpoints[0].mac == wish.mac_address, "it follows from a fixed address"


@pytest.mark.parametrize("order", [("web", "db"), ("db", "web")])
def test_a_stored_mac_address_waits_for_its_container(catalog: NetworkStore, order) -> None:
    stored = {
        "web": EndpointSettings(mac_address="02-42-0A-01-00-09"),
        "db": EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.1.0.9")),
    }
    catalog.fixed_addresses = lambda: [("one", settings) for settings in stored.values()]
    started = {name: start(catalog, "one", one=stored[name]).endpoints[0] for name in order}
    assert started["db"].mac != started["web"].mac == "02:42:0a:01:00:09"
    addresses.release(started.values(), catalog)
    catalog.fixed_addresses = lambda: [("two", stored["web"]), ("one", stored["db"])]
    assert start(catalog, "one", one=stored["db"]).endpoints[0].mac == "02:42:0a:01:00:09"


def test_a_fixed_address_waits_for_its_container(catalog: NetworkStore) -> None:
    ipam = EndpointIPAMConfig(ipv4_address="10.1.0.3")
    elsewhere = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.1.0.4"))
    fixed = [("one", EndpointSettings(ipam_config=ipam)), ("gone", elsewhere)]
    catalog.fixed_addresses = lambda: fixed
    assert [start(catalog, "one").endpoints[0].address for _ in range(3)] == ["10.1.0.2", "10.1.0.4", "10.1.0.5"]
    owner = start(catalog, "one", one=EndpointSettings(ipam_config=ipam))
    assert owner.endpoints[0].address == "10.1.0.3"
    addresses.release(owner.endpoints, catalog)
    joined = sandbox_plan.with_network(start(catalog, "two"), catalog.resolve("one"), EndpointSettings(), catalog)
    assert joined.endpoints[1].address == "10.1.0.6"
    fixed.clear()  # the container was removed
    assert start(catalog, "one").endpoints[0].address == "10.1.0.3"
