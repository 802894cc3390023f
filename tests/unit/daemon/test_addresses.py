"""Which addresses a node listens on and tells others."""

import pytest

from api.errors import InvalidArgument
from base.hostport import host_of, join_host_port, split
from daemon.swarm.addresses import (
    Interfaces,
    _parse_ipv6_addresses,
    can_listen_on,
    choose_addresses,
    own_manager_address,
    resolve_advertise,
    resolve_data_path,
    resolve_listen,
    resolve_remote,
)

ONE = Interfaces(eth0="10.0.0.5")
TWO = Interfaces(eth0="10.0.0.5", eth1="10.1.0.5")


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("", "0.0.0.0:2377"),
        ("10.0.0.5", "10.0.0.5:2377"),
        ("10.0.0.5:4000", "10.0.0.5:4000"),
        ("eth0", "10.0.0.5:2377"),
        ("eth0:4000", "10.0.0.5:4000"),
    ],
)
def test_the_listen_address_is_resolved(text: str, address: str) -> None:
    assert resolve_listen(text, ONE) == address


@pytest.mark.parametrize(
    ("text", "default", "listen", "address"),
    [
        ("10.0.0.9", "", "0.0.0.0:2377", "10.0.0.9:2377"),
        ("eth1:4000", "", "0.0.0.0:2377", "10.1.0.5:4000"),
        ("", "eth1", "0.0.0.0:2377", "10.1.0.5:2377"),
        ("", "", "10.0.0.5:4000", "10.0.0.5:4000"),
        ("10.0.0.9", "eth1", "0.0.0.0:4000", "10.0.0.9:4000"),
    ],
)
def test_the_advertise_address_is_resolved(text: str, default: str, listen: str, address: str) -> None:
    assert resolve_advertise(text, default, listen, TWO) == address


def test_the_only_address_is_advertised() -> None:
    assert resolve_advertise("", "", "0.0.0.0:2377", ONE) == "10.0.0.5:2377"


def test_a_host_with_several_addresses_must_choose_one() -> None:
    """In the words to which the docker CLI adds its advice."""
    with pytest.raises(InvalidArgument) as caught:
        resolve_advertise("", "", "0.0.0.0:2377", TWO)
    assert "could not choose an IP address to advertise" in caught.value.message
    assert caught.value.message.endswith("(10.0.0.5 on eth0 and 10.1.0.5 on eth1)")


def test_advertise_addr_is_required_without_an_address() -> None:
    with pytest.raises(InvalidArgument, match="could not find the system's IP address"):
        resolve_advertise("", "", "0.0.0.0:2377", Interfaces(lo="127.0.0.1"))


def test_a_bridge_is_advertised_if_a_user_names_it_or_there_is_no_other_interface() -> None:
    own = Interfaces({"lo": "127.0.0.1", "br0": "10.0.0.5", "br-0123456789ab": "172.18.0.1", "docker0": "172.17.0.1"})
    own.bridges = frozenset(own) - {"lo"}
    for text, address in (("br0", "10.0.0.5"), ("lo", "127.0.0.1"), ("docker0", "172.17.0.1"), ("", "10.0.0.5")):
        assert resolve_advertise(text, "", "0.0.0.0:2377", own) == f"{address}:2377"
    own["eth0"] = "10.1.0.5"
    assert resolve_advertise("", "", "0.0.0.0:2377", own) == "10.1.0.5:2377"


@pytest.mark.parametrize(
    "text", ["nosuch0", "10.0.0.5:0", "10.0.0.5:99999", "10.0.0.5:x", "[::1:2377", "fe80::1", ":0"]
)
def test_bad_addresses_name_their_field(text: str) -> None:
    with pytest.raises(InvalidArgument, match="listen address must be"):
        resolve_listen(text, ONE)
    with pytest.raises(InvalidArgument, match="advertise address must be"):
        resolve_advertise(text, "", "0.0.0.0:2377", ONE)


def test_the_unspecified_address_cannot_be_advertised() -> None:
    with pytest.raises(InvalidArgument, match="non-zero"):
        resolve_advertise("0.0.0.0", "", "0.0.0.0:2377", ONE)


def test_a_remote_manager_has_a_default_port() -> None:
    assert resolve_remote("10.0.0.1") == "10.0.0.1:2377"
    assert resolve_remote("manager.example:4000") == "manager.example:4000"
    assert resolve_remote("[fd00:0::1]:4000") == "[fd00:0::1]:4000"
    assert resolve_remote("fd00::1") == "[fd00::1]:2377"


# --- IPv6 -----------------------------------------------------------------------------------------------------------

IF_INET6 = """\
fd000000000000000000000000000005 02 40 00 80     eth0
fd000000000000000000000000000099 02 40 00 01     eth0
fe80000000000000000000000000000a 02 40 20 80     eth0
00000000000000000000000000000001 01 80 10 80       lo
"""


def six(**four: str) -> Interfaces:
    made = Interfaces(four)
    made.ipv6 = _parse_ipv6_addresses(IF_INET6)
    return made


def test_addresses_of_ipv6_have_brackets_before_a_port() -> None:
    assert _parse_ipv6_addresses(IF_INET6) == {"eth0": ("fd00::5",)}
    for text in ("[fd00::5]:4000", "10.0.0.5:4000", "host:4000"):
        assert join_host_port(*split(text)) == text
    assert [host_of(text) for text in ("fd00::5", "[fd00::5]", "10.0.0.5")] == ["fd00::5", "fd00::5", "10.0.0.5"]
    assert resolve_listen("[::]:4000", ONE) == "[::]:4000"
    assert resolve_advertise("fd00:0::5", "", "0.0.0.0:2377", ONE) == "[fd00::5]:2377"
    assert resolve_data_path("eth0", six()) == "fd00::5"
    assert can_listen_on("[fd00::5]:2377", six())
    assert not can_listen_on("[fd00::6]:2377", six())
    assert own_manager_address("[::]:2377", "[fd00::5]:2377", six()) == "[fd00::5]:2377"


def test_ipv6_is_chosen_on_a_host_without_ipv4_and_for_managers_that_have_it() -> None:
    assert resolve_advertise("", "", "0.0.0.0:2377", six()) == "[fd00::5]:2377"
    assert resolve_advertise("", "", "0.0.0.0:2377", six(eth0="10.0.0.5")) == "10.0.0.5:2377"
    found = choose_addresses("0.0.0.0:2377", "", "", six(eth0="10.0.0.5"), remotes=["[fd00::1]:2377"])
    assert (found.advertise_addr, found.listen_addr) == ("[fd00::5]:2377", "[::]:2377")
    found = choose_addresses("0.0.0.0:2377", "", "", six(eth0="10.0.0.5"), remotes=["10.0.0.1:2377"])
    assert (found.advertise_addr, found.listen_addr) == ("10.0.0.5:2377", "0.0.0.0:2377")
