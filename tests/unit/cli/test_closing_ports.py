"""Which hosts stop the upgrade from a release whose published ports bypass the firewall."""

import json
from unittest.mock import Mock

import pytest

from api.errors import Upstream
from cli.host import closingports
from cli.swarm.nodes.closingports import list_risks, select_checks
from daemon.swarm.state import STATE_FILE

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
        (firewall("accept", input=[TO_USER], user=[{"return": None}], forward=[DROP]), False),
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


@pytest.mark.parametrize(
    ("running", "offered", "names"),
    [
        ("0.9.0+68fba7d7", "0.10.0+2027", ["ports"]),
        ("0.10.0", "0.11.0", ["rules"]),
        ("0.9.0", "0.11.0", ["ports", "rules"]),
        ("0.11.0", "0.11.1", []),
        ("0.8.0", "0.9.0", []),
    ],
)
def test_each_check_is_for_the_step_to_its_release(running, offered, names):
    assert [check.name for check in select_checks(running, offered)] == names


def test_the_plan_of_an_upgrade_lists_the_rules():
    host = Mock(run=Mock(return_value="DOCKER-USER -j DROP\tiptables -D DOCKER-USER -j DROP\n"))
    (line,) = list_risks(host, select_checks("0.10.0", "0.11.0"))
    assert line.endswith(
        "ports: DOCKER-USER -j DROP. If it is outdated, run there: sudo iptables -D DOCKER-USER -j DROP"
    )
    assert host.run.call_args.args[1] == "rules"


@pytest.fixture
def run_on(monkeypatch, tmp_path, capsys):
    """Runs the program on a host with these objects, or None if they cannot be listed, and returns its output."""
    monkeypatch.setattr(closingports, "SETTINGS", tmp_path / "daemon.json")
    closingports.SETTINGS.write_text(json.dumps({"data-root": str(tmp_path)}))
    monkeypatch.setattr(closingports, "_read_legacy", dict)

    def run(objects, *, is_chroot=False, repair=""):
        listing = None if objects is None else json.dumps({"nftables": objects})
        monkeypatch.setattr(closingports, "_run_nft", lambda commands: listing)
        monkeypatch.setattr(closingports, "_is_chroot", lambda: is_chroot)
        monkeypatch.setattr(closingports, "probe_return_path", lambda: repair)
        closingports.main()
        return capsys.readouterr().out

    return run


def test_a_failed_listing_stops_it_except_in_a_chroot(run_on):
    assert run_on(None, is_chroot=True) == ""
    with pytest.raises(SystemExit, match="failed to list"):
        run_on(None)


def test_a_swarm_whose_ports_are_not_in_the_kernel_stops_it_behind_a_firewall(run_on, tmp_path):
    assert run_on(firewall("drop")) == ""
    (tmp_path / "swarm").mkdir()
    (tmp_path / "swarm" / STATE_FILE).touch()
    assert run_on(firewall("accept")) == run_on([*firewall("drop"), {"table": {"name": OWN["table"]}}]) == ""
    with pytest.raises(SystemExit, match="in a swarm"):
        run_on(firewall("drop"))


def test_the_plan_of_an_upgrade_names_a_host_that_cannot_tell():
    host = Mock(run=Mock(side_effect=Upstream("no listing")))
    assert list_risks(host, select_checks("0.9.0", "0.11.0")) == [
        "a firewall may close its published ports: no listing"
    ]


def test_any_input_chain_closes_all_ports_without_a_return_path(run_on):
    stock = [*PUBLISHED, *firewall("accept")]
    assert run_on(stock, repair="fix").splitlines() == ["53/udp\tfix", "5432/tcp\tfix", "8080/tcp\tfix"]
    assert run_on(stock) == run_on(PUBLISHED, repair="fix") == ""
