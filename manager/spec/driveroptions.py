"""What the driver options of a swarm's network ask for. Pure."""

from typing import Final

from api.errors import InvalidArgument
from api.rules.network.esp import OVERHEAD_BYTES, is_requested
from api.types.network import OPTION_MTU, OPTION_VXLAN_IDS
from api.types.swarm import NetworkSpec

BETWEEN_HOSTS: Final = 1500
VXLAN_BYTES: Final = 50
VNI_MAX: Final = 2**24 - 1
PATH_MTU_MIN: Final = 1200
"""One node cannot lower the MTU of the whole swarm any further."""


def inner_mtu(spec: NetworkSpec, path_mtu: int = BETWEEN_HOSTS) -> int:
    """The MTU of the containers' links. The option names that of the network between the hosts, as with dockerd; the
    headers of VXLAN and ESP need space there. ESP pads to four bytes. `path_mtu` applies without the option."""
    options = spec.driver_configuration.options
    mtu = int(options.get(OPTION_MTU, path_mtu)) - VXLAN_BYTES
    return (mtu - OVERHEAD_BYTES) // 4 * 4 if is_requested(options) else mtu


def chosen_vni(spec: NetworkSpec) -> int:
    """The network's VXLAN id if the user chose one, else 0. Of several (dockerd needs one a subnet) the first counts.
    Raises InvalidArgument."""
    text = spec.driver_configuration.options.get(OPTION_VXLAN_IDS, "")
    first = text.partition(",")[0].strip()
    if text and not (first.isascii() and first.isdecimal() and 0 < int(first) <= VNI_MAX):
        raise InvalidArgument(f"invalid {OPTION_VXLAN_IDS} {text!r}: expected a number from 1 to {VNI_MAX}")
    return int(first or 0)
