"""The ports of a task's routes, as the HTTP proxy sees them.

A program may listen only on the address of its host name. That address is on the task's own network, while the proxy
connects to the task's address on the ingress network. A rule in the task's namespace redirects those connections, only
for the routes' ports, and only if nothing listens for them.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from ipaddress import ip_network
from pathlib import Path

from api.errors import Internal
from api.rules.labels import httplabels
from api.types.readiness import ClosedPort, Listener
from base.text import parse_whole_number
from worker.engine.networks.dns.etcfiles import EMBEDDED_DNS
from worker.engine.networks.dns.files import reachable_endpoints
from worker.engine.networks.firewall import quote
from worker.engine.networks.httpproxy.probe import accepts_connections
from worker.engine.networks.kernel.listeners import list_listeners
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.model import SandboxRecord
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

TABLE = "shoal_http_port"


def render_rules(record: SandboxRecord) -> str:
    """The table; empty if the container needs none."""
    ingress = next((endpoint for endpoint in record.endpoints if endpoint.ingress), None)
    words = ingress.driver_options.get(httplabels.PORT, "").split(",") if ingress is not None else ()
    ports = ", ".join(str(port) for word in words if (port := parse_whole_number(word)))
    own = next((endpoint.address for endpoint in reachable_endpoints(record.endpoints) if endpoint.address), "")
    if ingress is None or not ports or own == ingress.address:
        return ""
    subnet = ip_network(f"{ingress.address}/{ingress.prefix_len}", strict=False)
    from_proxy = f"ip saddr {subnet} ip daddr {quote.address(ingress.address)} tcp dport {{ {ports} }}"
    return "\n".join(
        (
            f"table ip {TABLE} {{",
            "  chain prerouting { type nat hook prerouting priority -100; policy accept;",
            f"    {from_proxy} socket transparent 0 accept",  # matches if a socket listens
            f"    {from_proxy} dnat to {quote.address(own)}",
            "  }",
            "}",
        )
    )


async def redirect(record: SandboxRecord) -> None:
    """For a container that starts. Most programs need no rule, so a kernel without nft_socket fails no task."""
    if table := render_rules(record):
        try:
            await asyncio.to_thread(netns.call, Path(record.netns), lambda: apply_here(table))
        except Internal as error:
            log.warning(
                "the HTTP proxy cannot reach a task's own address container=%s error=%s", record.container_name, error
            )


def closed_port(record: SandboxRecord, namespace_of: Callable[[str], Path], ports: Sequence[int]) -> ClosedPort | None:
    """The first port that refuses a connection over the ingress network. Blocking. Raises OSError.

    The connection comes from the bridge's namespace (`namespace_of`), because a node may run no proxy.
    """
    ingress = next((endpoint for endpoint in record.endpoints if endpoint.ingress), None)
    if ingress is None:
        return None  # the swarm has no ingress network, which is not the task's fault
    for port in ports:
        if not accepts_connections(namespace_of(ingress.network_id), f"{ingress.address}:{port}"):
            return ClosedPort(port, tcp_listeners(record))
    return None


def tcp_listeners(record: SandboxRecord) -> list[Listener]:
    """Those of the container's program. On the host's network, those of all programs. Blocking. Raises OSError."""
    if not record.netns:
        return list_listeners(["tcp"])
    in_namespace = netns.call(Path(record.netns), lambda: list_listeners(["tcp"]))
    return [listener for listener in in_namespace if listener.address != EMBEDDED_DNS]
