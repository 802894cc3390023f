"""What a container may ask for on one of its networks by options of the driver."""

import pytest

from api.errors import InvalidArgument
from api.types.network import OPTION_INTERFACE, OPTION_SYSCTLS
from worker.engine.networks.endpointoptions import interface_name_in, parse_sysctls


def test_settings_are_for_the_containers_own_link() -> None:
    asked = {OPTION_SYSCTLS: "net.ipv4.conf.ifname.log_martians=1,net.ipv6.neigh.IFNAME.gc_stale_time=9"}
    assert parse_sysctls(asked, "web") == (
        ("ipv4/conf/web/log_martians", "1"),
        ("ipv6/neigh/web/gc_stale_time", "9"),
    )
    assert parse_sysctls({}, "eth0") == ()


@pytest.mark.parametrize(
    "text",
    [
        "net.ipv4.ip_forward=1",
        "net.ipv4.conf.eth0.log_martians=1",
        "net.ipv4.conf.IFNAME.../../../kernel/x=1",
        "net.ipv4.conf.IFNAME.a/b=1",
        "net.ipv4.conf.IFNAME.log_martians",
        "x",
    ],
)
def test_invalid_endpoint_sysctls_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="sysctl"):
        parse_sysctls({OPTION_SYSCTLS: text}, "eth0")


def test_interface_names_are_validated() -> None:
    assert (interface_name_in({OPTION_INTERFACE: "web0"}), interface_name_in({})) == ("web0", "")
    for name in ("a/b", "..", "x" * 16, "a b"):
        with pytest.raises(InvalidArgument, match=OPTION_INTERFACE):
            interface_name_in({OPTION_INTERFACE: name})
