"""Options of a container's endpoint on a network (`DriverOpts`). Pure."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from api.errors import InvalidArgument
from api.types.network import OPTION_INTERFACE, OPTION_SYSCTLS
from worker.engine.networks.firewall.quote import check_link_name

_SYSCTL = re.compile(r"net\.(ipv4|ipv6|mpls)\.([a-z]+)\.(?:IFNAME|ifname)\.([a-z0-9_]+)(=(.*))?", re.DOTALL)
"""The docker CLI sends the options of `--network` in lower case."""


class Sysctl(NamedTuple):
    path: str
    """Below /proc/sys/net."""
    value: str


def interface_name_in(options: Mapping[str, str]) -> str:
    """The requested name of the container's link; empty for a name of the engine's choice. Raises InvalidArgument."""
    name = options.get(OPTION_INTERFACE, "")
    if name:
        check_link_name(f"invalid {OPTION_INTERFACE}", name)
    return name


def parse_sysctls(options: Mapping[str, str], link: str) -> tuple[Sysctl, ...]:
    """The kernel's settings for `link`, asked for as `net.ipv4.conf.IFNAME.log_martians=1`. Raises InvalidArgument."""
    sysctls = []
    for text in filter(None, options.get(OPTION_SYSCTLS, "").split(",")):
        match = _SYSCTL.fullmatch(text)
        if match is None:
            raise InvalidArgument(
                f"invalid endpoint settings:\nunrecognised network interface sysctl '{text}'; represent "
                "'net.X.Y.ethN.Z=V' as 'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'"
            )
        if match[4] is None:
            raise InvalidArgument(f"expected sysctl '{text}' to have format name=value")
        sysctls.append(Sysctl(f"{match[1]}/{match[2]}/{link}/{match[3]}", match[5]))
    return tuple(sysctls)
