"""Sends forwarded packets through the administrator's chain `DOCKER-USER`, as dockerd does. Pure.

Unlike dockerd, the daemon does not create that chain, so a host without iptables gets no table of it. The jump is never
removed, because it may be dockerd's or the administrator's own.
"""

from typing import Final

import msgspec

from worker.engine.networks.firewall.foreignrules import FOREIGN_CHAINS, OWN, Chain, ForeignChain

NAME: Final = "DOCKER-USER"


def find_in_nftables(listing: str) -> list[ForeignChain]:
    """The chains `FORWARD`, existing or not, of the tables that have it. `listing`: the JSON of `list chains`."""
    chains = [entry["chain"] for entry in msgspec.json.decode(listing)["nftables"] if "chain" in entry]
    tables = {(chain["family"], chain["table"]) for chain in chains if chain["name"] == NAME}
    return [forward for forward in FOREIGN_CHAINS if forward.table == "filter" and (forward.family, "filter") in tables]


def is_called(forward: Chain) -> bool:
    """A jump after our own chain does not count, because that accepts the packets of containers. Any other position
    stays: programs such as Tailscale also want the first one."""
    return next((name for name in forward.calls() if name == NAME or name.startswith(OWN)), "") == NAME


def to_nft_commands(forward: ForeignChain, *, exists: bool) -> str:
    """iptables creates a built-in chain only with its first rule."""
    place = f"{forward.address} {forward.chain}"
    create = "" if exists else f"add chain {place} {{ type filter hook forward priority 0; }}\n"
    return f"{create}insert rule {place} jump {NAME}"
