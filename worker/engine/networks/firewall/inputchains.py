"""Finds the host's firewall for incoming packets. Reads no rule."""

from collections.abc import Sequence
from typing import Final

import msgspec

from worker.engine.networks.firewall import legacy
from worker.engine.networks.firewall.foreignrules import ForeignChain

IPTABLES: Final = ForeignChain("ip", "filter", "INPUT")
UFW_CHAIN: Final = "ufw-user-input"
"""It exists only while ufw is on."""
_LEGACY: Final = (IPTABLES, ForeignChain("ip6", "filter", "INPUT"))


class InputChains(msgspec.Struct, frozen=True):
    """Other programs' chains in the input hook."""

    nftables: Sequence[ForeignChain] = ()
    legacy: Sequence[ForeignChain] = ()
    has_ufw_chain: bool = False
    """In nftables. Listing the older iptables takes a process."""

    def __bool__(self) -> bool:
        return bool(self.nftables or self.legacy)


def find(listing: str) -> InputChains:
    """`listing`: the JSON of `list chains`. Blocking."""
    return msgspec.structs.replace(parse(listing), legacy=list(filter(legacy.is_present, _LEGACY)))


def parse(listing: str) -> InputChains:
    """Those in nftables. Pure."""
    chains = [entry["chain"] for entry in msgspec.json.decode(listing)["nftables"] if "chain" in entry]
    return InputChains(
        [
            ForeignChain(chain["family"], chain["table"], chain["name"])
            for chain in chains
            if (chain.get("hook"), chain.get("type")) == ("input", "filter")
            and chain["family"] in ("ip", "ip6", "inet")
            and not chain["table"].startswith("shoal_")
        ],
        has_ufw_chain=any(chain["name"] == UFW_CHAIN for chain in chains),
    )
