"""Networks of the driver macvlan: the meaning of their options. Pure.

Each container has a link of its own on a parent, which is a link of the host. So containers are neighbours of the hosts
on the parent's wire. Their packets bypass this host's rules, so ports can't be published. A missing parent such as
`eth0.10` is made (VLAN 10 of eth0). Without a parent in the options, the containers share a new link without a
connection. Error messages are dockerd's.
"""

import re
from collections.abc import Collection, Iterable, Mapping

import msgspec

from api.errors import Conflict, InvalidArgument
from base.ids import short_id
from worker.engine.networks.firewall import quote
from worker.engine.networks.model import NetworkRecord

DRIVER = "macvlan"
OPTION_PARENT, OPTION_MODE = "parent", "macvlan_mode"
MODES = {"private": 1, "vepa": 2, "bridge": 4, "passthru": 8}
"""Numbers of include/uapi/linux/if_link.h."""
_VLAN_IDS = range(1, 4095)


class Parent(msgspec.Struct, frozen=True):
    """The link below the containers' links."""

    link: str
    made: bool = False
    """The engine makes the link with the network, and removes it with the network."""


def dummy_link_name(network_id: str) -> str:
    """The link of a network without a parent, and dockerd's name for any."""
    return f"dm-{short_id(network_id)}"


def parse_vlan(link: str) -> tuple[str, int] | None:
    """`eth0.10` as ("eth0", 10); None for other names. Raises InvalidArgument for an impossible VLAN number."""
    base, dot, number = link.rpartition(".")
    if not dot or not base:
        return None
    if not re.fullmatch("[0-9]+", number):
        raise InvalidArgument(f"unable to parse a valid vlan id from: {number} (ex. eth0.10 for vlan 10)")
    if len(number) > 4 or int(number) not in _VLAN_IDS:
        raise InvalidArgument(f"vlan id must be between 1-4094, received: {number}")
    return base, int(number)


def parent_candidates(options: Mapping[str, str]) -> list[str]:
    """Links of the host that `parent_of` needs to know about."""
    link = options.get(OPTION_PARENT, "")
    return [link, link.rpartition(".")[0]] if link else []


def parse_mode(options: Mapping[str, str]) -> int:
    """The kernel's number. Raises InvalidArgument."""
    requested = options.get(OPTION_MODE) or "bridge"
    if requested not in MODES:
        raise InvalidArgument(
            f"requested macvlan mode '{requested}' is not valid, 'bridge' mode is the macvlan driver default"
        )
    return MODES[requested]


def parent_of(
    options: Mapping[str, str], network_id: str, present: Collection[str], others: Iterable[NetworkRecord]
) -> Parent:
    """The parent for a new network.

    Args:
        present: the links of `parent_candidates` that exist on the host.
        others: all networks.

    Raises:
        InvalidArgument: an impossible mode or parent.
        Conflict: another network uses that parent.
    """
    parse_mode(options)
    link = options.get(OPTION_PARENT, "")
    if not link:
        return Parent(dummy_link_name(network_id), made=True)
    if link == "lo" or link.startswith("lo."):
        raise InvalidArgument("loopback interface is not a valid macvlan parent link")
    for other in others:
        if other.parent == link:
            raise Conflict(f"network {dummy_link_name(other.id)} is already using parent interface {link}")
    if link in present:
        return Parent(link)
    vlan = parse_vlan(link)
    if vlan is None or len(link.encode()) > quote.LINK_NAME_MAX:
        raise InvalidArgument(f"invalid subinterface vlan name {link}, example formatting is eth0.10")
    if vlan[0] not in present:
        raise InvalidArgument(f"-o parent interface does was not found on the host: {vlan[0]}")
    quote.check_link_name("invalid subinterface vlan name", link)
    return Parent(link, made=True)
