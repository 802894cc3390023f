"""Keeps a container from opening connections outside the swarm's networks.

The rules are in its own namespace, and it keeps its links. So published ports still reach it.
"""

import asyncio
from pathlib import Path

from worker.engine.networks.firewall import quote
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.model import SandboxRecord
from worker.engine.syscalls import netns

TABLE = "shoal_outbound"


def render_rules(record: SandboxRecord) -> str:
    """DNS passes, because programs such as nginx do not start if a name in their settings does not resolve."""
    inward = ["lo", *(endpoint.interface for endpoint in record.endpoints if endpoint.overlay)]
    return "\n".join(
        (
            f"add table inet {TABLE}",
            f"delete table inet {TABLE}",
            f"table inet {TABLE} {{",
            "  chain output { type filter hook output priority 0; policy accept;",
            f"    oifname {{ {', '.join(map(quote.link, inward))} }} accept",
            "    meta l4proto { tcp, udp } th dport 53 accept",
            "    ct state new reject",
            "  }",
            "}",
        )
    )


async def block(record: SandboxRecord) -> None:
    """Before the container gets a link. Raises Internal, OSError."""
    if record.no_outbound and record.owned:
        await asyncio.to_thread(netns.call, Path(record.netns), lambda: apply_here(render_rules(record)))
