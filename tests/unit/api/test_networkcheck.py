"""Everything that is wrong with the addresses of a new network is told at once."""

import pytest

from api.errors import Forbidden, InvalidArgument
from api.rules.network.networkcheck import check_ipam, check_name
from api.types.network import IPAM, IPAMConfig


@pytest.mark.parametrize(
    ("config", "told"),
    [
        (IPAMConfig(subnet="x"), ["invalid subnet x: invalid CIDR block notation"]),
        (IPAMConfig(subnet="10.0.0.1/8"), ["invalid subnet 10.0.0.1/8: it should be 10.0.0.0/8"]),
        (IPAMConfig(subnet="10.0.0.0/8", gateway="x"), ["invalid gateway x: invalid address"]),
        (
            IPAMConfig(subnet="10.0.0.0/8", gateway="fd00::1"),
            ["invalid gateway fd00::1: parent subnet is an IPv4 block"],
        ),
        (
            IPAMConfig(subnet="10.0.0.0/16", ip_range="11.0.0.1/8", auxiliary_addresses={"a": "12.0.0.1"}),
            [
                "* invalid ip-range 11.0.0.1/8: CIDR block is bigger than its parent subnet 10.0.0.0/16",
                "* invalid ip-range 11.0.0.1/8: it should be 11.0.0.0/8",
                "* invalid ip-range 11.0.0.1/8: parent subnet 10.0.0.0/16 doesn't contain ip-range",
                "* invalid auxiliary address a: parent subnet 10.0.0.0/16 doesn't contain this address",
            ],
        ),
    ],
)
def test_invalid_network_settings_are_refused(config: IPAMConfig, told: list[str]) -> None:
    with pytest.raises(InvalidArgument) as error:
        check_ipam(IPAM(config=[config]), ipv6=False)
    assert error.value.message.splitlines() == ["invalid network config:", *told]


def test_valid_and_absent_network_settings_are_accepted() -> None:
    check_ipam(None, ipv6=False)
    check_ipam(IPAM(config=[IPAMConfig(subnet="10.0.0.0/8", ip_range="10.1.0.0/16", gateway="10.0.0.1")]), ipv6=False)
    odd = IPAM(config=[IPAMConfig(subnet="fd00::1/64")])
    check_ipam(odd, ipv6=False)
    with pytest.raises(InvalidArgument, match="it should be fd00::/64"):
        check_ipam(odd, ipv6=True)


@pytest.mark.parametrize("name", ["bridge", "host", "none", "default"])
def test_names_of_predefined_networks_are_refused(name: str) -> None:
    with pytest.raises(Forbidden, match=f"not permitted on predefined {name} network"):
        check_name(name)
    check_name(f"{name}2")
