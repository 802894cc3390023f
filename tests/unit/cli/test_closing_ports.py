"""Which hosts stop the upgrade from a release whose published ports bypass the firewall."""

from __future__ import annotations

import pytest

from cli.host import closingports
from cli.swarm.nodes.closingports import is_affected

MESH = {"table": "shoal_0123abcd_mesh", "family": "ip"}
OWN = {"table": "shoal_0123abcd", "family": "ip"}
TARGET = {"concat": ["172.17.0.2", 80]}
PUBLISHED = [
    {"map": MESH | {"name": "ports", "elem": [[{"concat": ["tcp", 8080]}, {"jump": {"target": "ports_1"}}]]}},
    {"set": MESH | {"name": "address_ports_refused", "elem": [{"concat": ["10.0.0.1", 17, 53]}]}},
    {"map": OWN | {"name": "tcp_any", "elem": [[5432, TARGET]]}},
    {"map": OWN | {"name": "tcp_at", "elem": [[{"concat": ["127.0.0.1", 6379]}, TARGET]]}},
]
DROP = {"drop": None}
TO_USER = {"jump": {"target": "user"}}


def firewall(policy, **chains):
    place = {"family": "inet", "table": "host"}
    rules = [{"rule": place | {"chain": name, "expr": statements}} for name, statements in chains.items()]
    return [{"chain": place | {"name": "input", "hook": "input", "policy": policy}}, *rules]


@pytest.mark.parametrize(
    ("objects", "is_stopped"),
    [
        ([], False),
        (firewall("drop"), True),
        (firewall("accept", input=[TO_USER], user=[TO_USER], forward=[DROP]), False),
        (firewall("accept", input=[TO_USER], user=[DROP]), True),
        (firewall("accept", input=[{"xt": {"type": "target", "name": "REJECT"}}]), True),
        (firewall("accept", input=[{"vmap": {"data": "@verdicts"}}]), True),
        ([*firewall("drop"), {"table": {"name": "shoal_0123abcd_firewall"}}], False),
    ],
)
def test_only_a_firewall_that_can_refuse_a_packet_stops_it(objects, is_stopped):
    closing = dict(closingports.list_closing([*PUBLISHED, *objects], {}))
    assert list(closing) == (["53/udp", "5432/tcp", "8080/tcp"] if is_stopped else [])
    if is_stopped:
        assert closing["53/udp"] == "nft insert rule inet host input udp dport 53 accept"


@pytest.mark.parametrize(
    ("listing", "command"),
    [
        ("-P INPUT ACCEPT\n-A FORWARD -j DROP", None),
        (
            "-P INPUT ACCEPT\n-A INPUT -j a\n-A a -p tcp -j REJECT",
            "iptables-legacy -I INPUT -p tcp --dport 8080 -j ACCEPT",
        ),
        ("-P INPUT DROP\n-N ufw-user-input", "ufw allow 8080/tcp"),
    ],
)
def test_the_older_iptables_count_too(listing, command):
    assert dict(closingports.list_closing(PUBLISHED, {"iptables-legacy": listing})).get("8080/tcp") == command


def test_only_the_step_to_this_release_is_affected():
    assert is_affected("0.9.0+68fba7d7", "0.10.0+2027")
    assert not is_affected("0.10.0", "0.10.1")
    assert not is_affected("0.8.0", "0.9.0")
