"""What a host makes of what it was told: names, peers, backends; the text of the tables; and where ports lead."""

import struct
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from api import errors
from api.types.dataplane import (
    IngressEndpoint,
    Overlay,
    OverlayChange,
    OverlayPool,
    OverlayPort,
    OverlayService,
)
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from tests.support.overlay_state import HERE, THERE, overlay, service, task
from worker.engine.networks.dns.swarmnames import OverlayNames
from worker.engine.networks.endpoints import overlay_endpoint
from worker.engine.networks.firewall.rules import ANY, ANY6
from worker.engine.networks.firewall.watch import Change, Commit, parse_changes
from worker.engine.networks.kernel.netlink import encode_attribute
from worker.engine.networks.listenaddresses import HostAddresses, listen_address, listener_number, resolve_addresses
from worker.engine.networks.model import GATEWAY_NETWORK, EndpointRecord, SandboxRecord
from worker.engine.networks.overlay import vxlan
from worker.engine.networks.overlay.meshplan import host_targets, ingress_targets, proxy_entries, udp_gone
from worker.engine.networks.overlay.overlays import record_of
from worker.engine.networks.overlay.state import OverlayState, changed_backends, ended_tasks
from worker.engine.networks.proxy.table import Entry
from worker.engine.networks.sandbox import links as sandbox_links
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.store import NetworkStore, to_api_network


def state(*services: OverlayService, networks: tuple[Overlay, ...] = ()) -> OverlayState:
    made = OverlayState()
    made.apply(
        OverlayChange(index=5, complete=True, update=list(networks or (overlay(),)), update_services=list(services))
    )
    return made


def names_of(held: OverlayState) -> OverlayNames:
    names = OverlayNames()
    for current_service in held.services.values():
        names.add(current_service)
    return names


def test_names_resolve_to_serving_tasks() -> None:
    names = names_of(state(service(task(3), task(4, THERE), task(5, serving=False))))
    assert names.lookup("net", "WEB") == ["10.1.0.2"]
    assert names.lookup("net", "www") == ["10.1.0.2"]
    assert names.lookup("net", "tasks.web") == ["10.1.0.3", "10.1.0.4"]
    assert names.lookup("net", "web.4.t4") == ["10.1.0.4"]
    assert names.lookup("net", "4" * 12) == ["10.1.0.4"]
    assert names.lookup("net", "web.5.t5") is None, "not running: nobody's name"
    assert names.lookup("other", "web") is None
    assert names.reverse_lookup("net", "10.1.0.2") == "web"
    assert names.reverse_lookup("net", "10.1.0.5") == "web.5.t5"


def test_tasks_are_found_by_alias_and_by_their_host_names() -> None:
    named = [
        replace(task(number), hostname=name) for number, name in ((3, "MQ-1"), (4, "mq-2"), (5, "mq-2"), (6, "web"))
    ]
    names = names_of(state(service(*named)))
    assert names.lookup("net", "tasks.www") == names.lookup("net", "tasks.web")
    assert names.lookup("net", "mq-1") == ["10.1.0.3"]
    assert names.lookup("net", "mq-2") == ["10.1.0.4", "10.1.0.5"]
    assert names.lookup("net", "web") == ["10.1.0.2"], "the service's address goes before"


def test_a_known_name_without_tasks_is_an_empty_answer() -> None:
    names = names_of(state(service(vip="")))
    assert names.lookup("net", "web") == []
    assert names.lookup("net", "tasks.web") == []


def test_an_incremental_update_changes_only_the_named_objects() -> None:
    held = state(service(task(3)), service(task(6), name="db", vip="10.1.0.9"))
    effect = held.apply(OverlayChange(index=6, update_services=[service(task(3), task(4, THERE))]))
    assert effect.touched == {"net"}
    assert changed_backends(effect, ["net"]) == ({"10.1.0.2": ("10.1.0.3",)}, {"10.1.0.2": ("10.1.0.3", "10.1.0.4")})
    assert changed_backends(effect, ["other"]) == ({}, {})
    assert held.backends_of(["net"]) == {"10.1.0.2": ("10.1.0.3", "10.1.0.4"), "10.1.0.9": ("10.1.0.6",)}
    assert held.peers("net") == {"10.1.0.4": THERE}
    assert not held.apply(OverlayChange(index=7, update_services=[service(task(3), task(4, THERE))]))
    assert held.index == 7


def test_a_task_that_serves_no_more_has_not_ended_yet() -> None:
    held = state(service(task(3), task(4)))
    draining = held.apply(OverlayChange(index=6, update_services=[service(task(3), task(4, serving=False))]))
    assert ended_tasks(draining, ["net"]) == set()
    gone = held.apply(OverlayChange(index=7, update_services=[service(task(3))]))
    assert (ended_tasks(gone, ["net"]), ended_tasks(gone, ["other"])) == ({"10.1.0.4"}, set())


def test_objects_missing_from_a_complete_message_are_removed() -> None:
    held = state(service(task(3)), networks=(overlay(), overlay("two")))
    effect = held.apply(OverlayChange(index=9, complete=True, update=[overlay("two")]))
    assert set(effect.removed) == {"net"}
    assert names_of(held).lookup("net", "web") is None
    assert (list(held.networks), dict(held.services)) == (["two"], {})


def test_services_are_removed_with_their_network_and_ignored_without_one() -> None:
    held = state(service(task(3)))
    assert held.apply(OverlayChange(index=6, remove=["net"])).services == [(service(task(3)), None)]
    assert not held.apply(OverlayChange(index=7, update_services=[service(task(3))]))


def test_gateways_of_other_nodes_are_peers() -> None:
    ingress = overlay(ingress=True, ingress_endpoints=[IngressEndpoint(address="10.1.0.40", node=THERE)])
    assert state(networks=(ingress,)).peers("net") == {"10.1.0.40": THERE}


def test_a_worker_shows_which_network_is_the_meshs() -> None:
    assert [to_api_network(record_of(overlay(ingress=mesh)), ()).ingress for mesh in (True, False)] == [True, False]


def test_only_a_task_of_this_host_may_take_its_address() -> None:
    held = state(service(task(3), task(4, THERE)))
    assert held.find_assigned_task("net", "web.3.t3", "10.1.0.3") is not None
    assert held.find_assigned_task("net", "web.3.t3", "10.1.0.4") is None
    assert held.find_assigned_task("net", "web.4.t4", "10.1.0.4") is None, "that one is elsewhere"


def test_a_container_can_outlive_an_overlay_and_still_change_its_other_networks() -> None:
    catalog = NetworkStore()
    catalog.add(record_of(overlay("app")))
    way_out = EndpointRecord(id="w", network_id="gw", network_name=GATEWAY_NETWORK, link="w")
    gone, app = (
        EndpointRecord(id=name, network_id=name, network_name=name, link=name, overlay=True) for name in ("gone", "app")
    )
    box = SandboxRecord(
        id="b", container_id="c", container_name="/c", mode="bridge", directory="/d", endpoints=(gone, app, way_out)
    )
    assert [plan.link for plan in sandbox_links.plan_links(box, catalog, Path("/o"), vxlan.BRIDGE)] == ["app"]
    network = catalog.resolve("app")
    assert sandbox_plan.without_network(box, network, catalog).endpoints == (gone, way_out)
    assert sandbox_plan.without_network(replace(box, endpoints=(app, way_out)), network, catalog).endpoints == ()


WEB = SandboxRecord(id="b", container_id="c" * 64, container_name="web.1.x", mode="bridge", directory="/d")


def test_an_overlay_endpoint_gets_the_assigned_address() -> None:
    record = record_of(overlay())
    settings = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.2.0.7"))
    made = overlay_endpoint(record, settings, WEB)
    assert (made.address, made.prefix_len, made.mac) == ("10.2.0.7", 24, "02:42:0a:02:00:07")
    assert made.routes == (("10.1.0.0/24", "10.2.0.1"),), "the other subnet is reached by the gateway"
    assert made.gateway == ""
    for wish in ("", "10.3.0.7"):
        settings = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address=wish))
        with pytest.raises(errors.Forbidden, match="not manually attachable"):
            overlay_endpoint(record, settings, WEB)


def test_ipv6_vips_and_backends_are_tracked_along_with_ipv4() -> None:
    six = OverlayPool(subnet="fd00:77::/64", gateway="fd00:77::1")
    here, there = (replace(task(n, node), address6=f"fd00:77::a01:{n}") for n, node in ((3, HERE), (4, THERE)))
    virtual = replace(service(here, there), vip6="fd00:77::a01:2")
    held = state(virtual, service(there, vip="", name="rr"), networks=(overlay(pool6=six),))
    both = ["10.1.0.3", "fd00:77::a01:3", "10.1.0.4", "fd00:77::a01:4"]
    assert names_of(held).lookup("net", "tasks.web") == both
    assert names_of(held).lookup("net", "rr") == both[2:]
    assert names_of(held).lookup("net", "web.3.t3") == both[:2]
    assert names_of(held).lookup("net", "web") == ["10.1.0.2", "fd00:77::a01:2"]
    assert [names_of(held).reverse_lookup("net", f"fd00:77::a01:{n}") for n in (2, 3)] == ["web", "web.3.t3"]
    assert held.peers("net") == dict.fromkeys(both[2:], THERE)
    assert held.backends_of(["net"]) == {"10.1.0.2": (both[0], both[2]), "fd00:77::a01:2": (both[1], both[3])}
    effect = held.apply(OverlayChange(index=6, update_services=[replace(virtual, tasks=[here])]))
    assert changed_backends(effect, ["net"])[1] == {"10.1.0.2": (both[0],), "fd00:77::a01:2": (both[1],)}
    assert ended_tasks(effect, ["net"]) == set(both[2:])


def test_an_overlay_endpoint_gets_the_ipv6_address_that_matches_its_ipv4_address() -> None:
    record = record_of(overlay(pool6=OverlayPool(subnet="fd00:77::/64", gateway="fd00:77::1")))
    settings = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address="10.2.0.7"))
    made = overlay_endpoint(record, settings, WEB)
    assert (made.address6, made.prefix_len6, made.gateway6) == ("fd00:77::a02:7", 64, "")
    assert vxlan.mac_for_address(made.address6) == made.mac


def test_peers_are_nodes_with_the_same_kind_of_address() -> None:
    mixed = service(task(3), task(4, THERE), task(5, "fd00::5"))
    assert state(mixed).peers("net") == {"10.1.0.4": THERE}
    assert state(mixed, networks=(replace(overlay(), local="fd00::1"),)).peers("net") == {"10.1.0.5": "fd00::5"}


# --- the routing mesh -----------------------------------------------------------------------------------------------


def test_a_port_prefers_local_tasks_and_otherwise_uses_the_gateway() -> None:
    one = service(task(3), task(4, THERE))
    assert host_targets([one], {"web.3.t3": "172.18.0.5"}, "172.18.0.2") == {("tcp", 8080): [("172.18.0.5", 80)]}
    assert host_targets([one], {}, "172.18.0.2") == {("tcp", 8080): [("172.18.0.2", 8080)]}
    assert host_targets([one], {}, "") == {("tcp", 8080): []}, "no gate yet: refused, never lost"
    assert ingress_targets([one]) == {("tcp", 8080): [("10.1.0.3", 80), ("10.1.0.4", 80)]}


def test_a_port_without_tasks_is_refused() -> None:
    idle = service(task(3, serving=False))
    assert host_targets([idle], {"web.3.t3": "172.18.0.5"}, "172.18.0.2") == {("tcp", 8080): []}


def test_a_local_only_service_never_leaves_the_host() -> None:
    near = OverlayService(
        network_id="net", id="s", name="web", tasks=[task(4, THERE)], local_only=True,
        ports=[OverlayPort(protocol="tcp", published=8080, target=80)],
    )  # fmt: skip
    assert host_targets([near], {}, "172.18.0.2") == {("tcp", 8080): []}
    assert ingress_targets([near]) == {}


def test_a_relayed_port_has_no_rules_unless_it_is_refused() -> None:
    ports = {"proxied": [OverlayPort(protocol="tcp", published=8080, target=80)], "ports": []}
    proxied = replace(service(task(3), task(4, THERE), task(5, serving=False)), **ports)
    local = {"web.3.t3": "172.18.0.5"}
    assert host_targets([proxied], local, "172.18.0.2") == {}, "it reaches the socket that holds the port"
    assert proxy_entries([proxied], HERE) == {8080: Entry(80, ("10.1.0.3",), ("10.1.0.4",))}
    assert host_targets([proxied], local, "") == {("tcp", 8080): []}, "no gate yet: tasks can't be reached"
    idle = replace(proxied, tasks=[task(5, serving=False)])
    assert host_targets([idle], local, "172.18.0.2") == {("tcp", 8080): []}
    assert proxy_entries([idle], HERE) == {8080: Entry(80)}, "the relay keeps its open connections"
    assert proxy_entries([service(task(3))], HERE) == {}


def test_a_port_on_chosen_addresses_answers_there_alone() -> None:
    place = OverlayPort(protocol="tcp", published=8080, target=80, at="eth1,node.labels.public,10.9.9.9")
    one = replace(service(task(3), task(4, THERE)), ports=[], placed=[place])
    host = HostAddresses({"eth1": ("192.0.2.1", "2001:db8::1")}, ipv6=True)
    ingress = overlay(node_labels={"public": "198.51.100.7"})
    places = partial(resolve_addresses, ingress=ingress, host=host)
    assert places(place) == ("192.0.2.1", "2001:db8::1", "198.51.100.7", "10.9.9.9")
    local = {"web.3.t3": "172.18.0.5"}
    found = host_targets([one], local, "172.18.0.2", places)
    assert found == {
        ("tcp", 8080, address): [("172.18.0.5", 80)] for address in ("192.0.2.1", "198.51.100.7", "10.9.9.9")
    }
    six = listener_number(("2001:db8::1", 8080))
    assert proxy_entries([one], HERE, places) == {six: Entry(80, ("10.1.0.3",), ("10.1.0.4",), plain=True)}
    assert ingress_targets([one]) == {("tcp", 8080): [("10.1.0.3", 80), ("10.1.0.4", 80)]}
    elsewhere = partial(resolve_addresses, ingress=overlay(), host=HostAddresses())
    assert host_targets([one], local, "172.18.0.2", elsewhere) == {("tcp", 8080, "10.9.9.9"): [("172.18.0.5", 80)]}


def test_ports_answer_by_ipv6_where_the_host_has_it() -> None:
    one, six = service(task(3), task(4, THERE)), listener_number((ANY6, 8080))
    places = partial(resolve_addresses, ingress=overlay(), host=HostAddresses(ipv6=True))
    assert proxy_entries([one], HERE, places) == {six: Entry(80, ("10.1.0.3",), ("10.1.0.4",), plain=True)}
    proxied = replace(one, proxied=one.ports, ports=[])
    both = Entry(80, ("10.1.0.3",), ("10.1.0.4",))
    assert proxy_entries([proxied], HERE, places) == {8080: both, six: both}
    assert proxy_entries([replace(one, local_only=True)], HERE, places) == {}, "tasks would not see the clients"


@pytest.mark.parametrize("where", [(ANY, 80), (ANY6, 65535), ("10.0.0.5", 1), ("2001:db8::5", 8080)])
def test_the_number_of_a_socket_identifies_its_address_and_port(where: tuple[str, int]) -> None:
    assert listen_address(listener_number(where)) == where
    assert listener_number((ANY, 80)) == 80


def test_hardware_addresses_follow_from_addresses() -> None:
    assert vxlan.mac_for_address("10.1.0.3") == "02:42:0a:01:00:03"


def test_netlink_messages_are_told_apart_and_broken_ones_end_the_search() -> None:
    def message(kind: int, body: bytes = bytes(4), length: int = 0) -> bytes:
        return struct.pack("=IHHII", length or 16 + len(body), kind, 0, 0, 0) + body

    filters = b"\2\0\0\0" + encode_attribute(1, b"filter\0")  # of its family, then its name
    assert list(
        parse_changes(message(10 << 8 | 2, filters) + message(10 << 8 | 15) + message(10 << 8 | 6, filters))
    ) == [
        Change("filter", deleted=True),
        Commit(by_shoald=False),
        Change("filter", deleted=False),
    ]
    assert list(parse_changes(message(9 << 8 | 2, filters))) == []
    assert list(parse_changes(message(10 << 8 | 2, length=3))) == []
    assert list(parse_changes(b"short")) == []


def test_only_udp_ports_have_flows_to_forget() -> None:
    before = {("udp", 53): [("10.0.0.1", 53), ("10.0.0.2", 53)], ("tcp", 80): [("10.0.0.3", 80)]}
    assert udp_gone(before, {("udp", 53): [("10.0.0.2", 53)]}) == {"10.0.0.1"}
    assert udp_gone(before, {}) == {"10.0.0.1", "10.0.0.2"}
    assert udp_gone({}, before) == set()
