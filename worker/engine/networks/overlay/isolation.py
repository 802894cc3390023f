"""Keeps apart the tasks that are on the ingress network only for the HTTP proxy.

Such a task exchanges packets with the nodes' ingress sandboxes and with nothing else on that network. The rules are on
the network's bridge, outside the containers.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from api.types.dataplane import Overlay, OverlayService
from worker.engine.networks.firewall import quote
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.syscalls import netns

TABLE = "shoal_isolation"
_DELETE = f"add table bridge {TABLE}\ndelete table bridge {TABLE}\n"


def rules(network: Overlay, services: Iterable[OverlayService]) -> str:
    """The table; empty if the network has no isolated task."""
    isolated = {task.address for service in services if service.isolated for task in service.tasks}
    if not isolated:
        return ""
    nodes = {network.gate.partition("/")[0], *(endpoint.address for endpoint in network.ingress_endpoints)}
    nodes |= {pool.gateway for pool in network.pools}
    return "\n".join(
        (
            f"table bridge {TABLE} {{",
            f"  set isolated {{ type ipv4_addr; elements = {{ {_elements(isolated)} }}; }}",
            f"  set nodes {{ type ipv4_addr; elements = {{ {_elements(nodes - {''})} }}; }}",
            "  chain prerouting { type filter hook prerouting priority 0; policy accept;",
            "    ip saddr @isolated ip daddr != @nodes drop",
            "    ip daddr @isolated ip saddr != @nodes drop",
            "  }",
            "}",
        )
    )


def _elements(addresses: Iterable[str]) -> str:
    return ", ".join(map(quote.address, sorted(addresses)))


def write(namespace: Path, table: str) -> None:
    """Replace the table in one transaction. Blocking. Raises Internal, OSError."""
    netns.call(namespace, lambda: apply_here(_DELETE + table))
