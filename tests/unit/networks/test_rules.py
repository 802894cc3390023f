"""nftables text. That the kernel takes it and does what it says is in tests/integration/networks/test_networks.py."""

import pytest

from api.errors import InvalidArgument
from worker.engine.networks.firewall.rules import (
    IPV4,
    BridgeRules,
    add,
    bridge_set_elements,
    delete,
    publish,
    render_chains,
    table_name,
    unpublish,
)
from worker.engine.networks.model import PublishedPort

WEB = PublishedPort(protocol="tcp", host_ip="0.0.0.0", host_port=8080, container_ip="172.17.0.2", container_port=80)
LOCAL = PublishedPort(protocol="udp", host_ip="127.0.0.1", host_port=53, container_ip="172.17.0.2", container_port=53)


def lines(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines()]


def test_daemons_on_one_host_have_tables_of_their_own() -> None:
    assert table_name("/var/lib/shoal") != table_name("/srv/other")
    assert table_name("/var/lib/shoal").startswith("shoal_")


def test_one_element_for_each_port() -> None:
    assert publish("t", [WEB, LOCAL]) == (
        "add element ip t tcp_any { 8080 : 172.17.0.2 . 80 }\n"
        "add element ip t udp_at { 127.0.0.1 . 53 : 172.17.0.2 . 53 }"
    )
    assert publish("t", []) == ""


def test_unpublishing_is_idempotent_because_it_adds_before_it_deletes() -> None:
    assert lines(unpublish("t", [WEB])) == [
        "add element ip t tcp_any { 8080 : 172.17.0.2 . 80 }",
        "delete element ip t tcp_any { 8080 }",
    ]


def test_the_chains_replace_their_table_and_name_no_other() -> None:
    text = render_chains("t", [BridgeRules("shoal0", "172.17.0.0/16")])
    assert lines(text)[:3] == ["add table ip t", "delete table ip t", "table ip t {"]
    assert text.count("table ") == 3


def test_the_chains_are_the_same_for_any_networks() -> None:
    some = [BridgeRules("shoal0", "172.17.0.0/16"), BridgeRules("br-a", "10.0.0.0/24", internal=True, icc=False)]
    assert render_chains("t", some) == render_chains("t", [])
    assert bridge_set_elements(some) == {
        ("bridges", '"shoal0"', ""),
        ("bridges", '"br-a"', ""),
        ("same", '"shoal0" . "shoal0"', ""),
        ("same", '"br-a" . "br-a"', ""),
        ("talking", '"shoal0"', ""),
        ("internal", '"br-a"', ""),
        ("own", '172.17.0.0/16 . "shoal0"', ""),
        ("masqueraded", "172.17.0.0/16", ""),
    }


def test_elements_of_a_set_are_written_together() -> None:
    elements = bridge_set_elements([BridgeRules("a", "10.0.0.0/24"), BridgeRules("b", "10.0.1.0/24")])
    assert 'add element ip t bridges { "a", "b" }' in lines(add("t", IPV4, elements))
    assert "delete element ip t masqueraded { 10.0.0.0/24, 10.0.1.0/24 }" in lines(delete("t", IPV4, elements))
    assert delete("t", IPV4, []) == ""


def test_a_subnet_inside_another_is_no_element_of_its_own() -> None:
    nested = [
        BridgeRules(f"b{subnet}"[:15], subnet)
        for subnet in ("10.0.5.0/24", "10.0.0.0/16", "10.0.0.0/24", "10.1.0.0/24")
    ]
    assert [key for name, key, _ in sorted(bridge_set_elements(nested)) if name == "masqueraded"] == [
        "10.0.0.0/16",
        "10.1.0.0/24",
    ]


def test_a_link_in_a_rule_is_just_that_link() -> None:
    """One that an earlier release made may have a star at its end, which else is any ending."""
    assert ("bridges", '"yy\\*"', "") in bridge_set_elements([BridgeRules("yy*", "10.0.0.0/24")])
    for subnet in ("10.0.0.0/24 accept; drop", "fd00::%x/64", "10.0.0.0/24\n"):
        with pytest.raises(InvalidArgument, match="is not an address"):
            bridge_set_elements([BridgeRules("br-a", subnet)])


def test_packets_leave_with_the_address_that_is_asked_for() -> None:
    bridges = [BridgeRules("br-a", "10.0.0.0/24", source="192.0.2.7")]
    assert "ip saddr 10.0.0.0/24 snat to 192.0.2.7" in lines(render_chains("t", bridges))
    assert "masqueraded" not in {name for name, _, _ in bridge_set_elements(bridges)}


def test_masquerade_off_keeps_the_containers_addresses() -> None:
    found = {name for name, _, _ in bridge_set_elements([BridgeRules("br-a", "10.0.0.0/24", masquerade=False)])}
    assert "own" in found
    assert "masqueraded" not in found


def test_packets_between_other_networks_are_dropped_last() -> None:
    text = render_chains("t", [], outward=["br0"])
    forward = lines(text[text.index("chain forward") :])
    assert forward[forward.index("iifname @bridges accept") + 1 :] == [
        'iifname "br0" oifname "br0" accept',
        'iifname "shoal-wg" oifname "shoal-wg" accept',
        "ct status dnat accept",
        'meta iifkind "bridge" iifname != { "br0" } accept',
        'meta oifkind "bridge" ct state established,related accept',
        "drop",
        "}",
        "}",
    ]
    assert "iifkind" not in render_chains("t", [])
