"""Finds forward chains that drop the packets of containers, and that only the administrator can open.

The daemon opens those of `foreignrules.FOREIGN_CHAINS` by itself.
"""

from typing import Final

import msgspec

from worker.engine.networks.firewall import foreignrules
from worker.engine.networks.firewall.foreignrules import FOREIGN_CHAINS, Chain, ForeignChain
from worker.engine.networks.kernel.nft import Nft

OURS: Final = "shoal_"
"""Prefix of the daemon's own tables."""
OWN_LINKS: Final = "shoal"
"""The beginning of the names of the default bridge and WireGuard's link. Other bridges begin with `br-`, also the one
by which published ports reach tasks."""
ACCEPT_RULES: Final = {
    f'{side} "{link}*" accept': (side, link) for link in (OWN_LINKS, "br-") for side in ("iifname", "oifname")
}
"""Requests and responses both pass the chain, so each kind of bridge needs a rule for each direction."""


def parse_base_chains(listing: str) -> list[tuple[ForeignChain, str]]:
    """Foreign chains with their hooks, from the JSON of `list chains`. Pure."""
    chains = [entry["chain"] for entry in msgspec.json.decode(listing)["nftables"] if "chain" in entry]
    return [
        (ForeignChain(chain["family"], chain["table"], chain["name"]), chain["hook"])
        for chain in chains
        if chain.get("hook") in ("forward", "input")
        and chain.get("type") == "filter"
        and chain["family"] in ("ip", "inet")
        and not chain["table"].startswith(OURS)
    ]


def is_opened_by_daemon(foreign_chain: ForeignChain) -> bool:
    return any((known.address, known.chain) == (foreign_chain.address, foreign_chain.chain) for known in FOREIGN_CHAINS)


def list_missing_rules(chain: Chain) -> list[tuple[str, str]]:
    """The values of `ACCEPT_RULES` that a chain needs. Pure."""
    if not chain.refuses_all():
        return []
    present = {text for text, _ in chain.rules}
    return [rule for text, rule in ACCEPT_RULES.items() if text not in present]


async def find_dropping(nft: Nft) -> list[str]:
    """Those that lack a rule for containers, as `inet filter forward`. Raises Internal."""
    names = []
    for foreign_chain, hook in parse_base_chains(await nft.run("list chains", json=True)):
        if hook != "forward" or is_opened_by_daemon(foreign_chain):
            continue
        name = f"{foreign_chain.address} {foreign_chain.chain}"
        chain = foreignrules.read(await nft.run(f"list chain {name}", json=True))
        if list_missing_rules(chain):
            names.append(name)
    return names
