"""Finds the host's firewall for incoming packets, and words the command that opens a port in it. Reads no rule."""

import shlex
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from api.errors import Internal
from api.rules.network.iptables import accept_command
from worker.engine.networks.firewall import legacy
from worker.engine.networks.firewall.foreignrules import ForeignChain

_LEGACY = (ForeignChain("ip", "filter", "INPUT"), ForeignChain("ip6", "filter", "INPUT"))
_UFW_CHAIN = "ufw-user-input"
"""It exists only while ufw is on."""


class InputChains(msgspec.Struct, frozen=True):
    """Other programs' chains in the input hook."""

    nftables: Sequence[ForeignChain] = ()
    legacy: Sequence[ForeignChain] = ()
    has_ufw_chain: bool = False
    """See `with_legacy_ufw`."""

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
        has_ufw_chain=any(chain["name"] == _UFW_CHAIN for chain in chains),
    )


def command_to_open(chains: InputChains, port: str, zone: str = "") -> str:
    """For IPv4. `port`: as `8080/tcp`. `zone`: firewalld's zone for it, if that runs. Pure."""
    if zone:  # without a reload, which would discard the other rules of the runtime configuration
        arguments = shlex.join([f"--zone={zone}", f"--add-port={port}"])
        return f"firewall-cmd {arguments} && firewall-cmd --permanent {arguments}"
    if chains.has_ufw_chain:
        return f"ufw allow {port}"
    number, _, protocol = port.partition("/")
    commands = [accept_command(port).replace("iptables", "iptables-legacy")] if _LEGACY[0] in chains.legacy else []
    for chain in chains.nftables:
        if chain == _LEGACY[0]:  # iptables refuses a table that has rules in the syntax of nft
            commands.append(accept_command(port))
        elif chain.family != "ip6":
            place = shlex.join([chain.family, chain.table, chain.chain])
            commands.append(f"nft insert rule {place} {protocol} dport {number} accept")
    return " && ".join(commands)


def with_legacy_ufw(chains: InputChains) -> InputChains:
    """`find` sees only the chains that ufw has in nftables, because listing the others takes a process. Blocking."""
    with suppress(Internal):
        if _LEGACY[0] in chains.legacy and f"-N {_UFW_CHAIN}" in legacy.list_rules(_LEGACY[0]).splitlines():
            return msgspec.structs.replace(chains, has_ufw_chain=True)
    return chains
