"""The filters on an overlay's bridge, outside the containers.

- The ingress network carries only connections from the nodes to tasks: those of the mesh, the proxy and the checks of
  deployments. All stacks share it, so tasks must not reach each other there.
- A node that has missed the reuse of an address can open no connection to its new holder.
- On the ingress network, a container sends only from its own addresses.
"""

import errno
import logging
import os
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from api.errors import ShoalError
from api.types.dataplane import Overlay, OverlayService
from base.offload import Pool
from worker.engine.networks.firewall import quote
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.model import EndpointRecord, SandboxRecord
from worker.engine.networks.overlay.state import OverlayState, addresses_of
from worker.engine.networks.overlay.vxlan import VXLAN, mac_for_address
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

TABLE = "shoal_isolation"
SOURCES = "shoal_sources"


def render_rules(network: Overlay, services: Collection[OverlayService]) -> str:
    """The table for the first two filters; empty if the network needs neither."""
    lines = [
        *(_isolation_rules(network) if network.ingress else ()),
        *_stale_address_rules(network, services),
    ]
    return "\n".join((f"table bridge {TABLE} {{", *lines, "}")) if lines else ""


def _isolation_rules(network: Overlay) -> Iterator[str]:
    nodes = {network.gate.partition("/")[0], *(endpoint.address for endpoint in network.ingress_endpoints)}
    nodes |= {pool.gateway for pool in network.pools}
    yield from (
        f"  set nodes {{ type ipv4_addr; elements = {{ {_format_elements(nodes - {''})} }}; }}",
        "  chain prerouting { type filter hook prerouting priority 0; policy accept;",
        "    ip saddr @nodes accept",
        "    ip daddr != @nodes drop",
        "    meta protocol ip tcp flags & (syn | ack) == syn drop",
        "  }",
    )


def _stale_address_rules(network: Overlay, services: Collection[OverlayService]) -> Iterator[str]:
    """TCP connections in the other direction work. A container's two addresses share its MAC address."""
    for number, (node, reused) in enumerate(sorted(network.stale_addresses.items())):
        tasks = (task for service in services for task in service.tasks if task.node == node)
        sources = {address for task in tasks for address in addresses_of(task)}
        sources |= {endpoint.address for endpoint in network.ingress_endpoints if endpoint.node == node}
        yield f"  chain stale_{number} {{ type filter hook prerouting priority 0; policy accept;"
        yield f'    iifname != "{VXLAN}" accept'
        yield f"    ether daddr != {{ {', '.join(map(mac_for_address, reused))} }} accept"
        yield "    tcp flags & (syn | ack) != syn accept"
        for family in ("ip", "ip6"):
            if theirs := [address for address in sources if (":" in address) == (family == "ip6")]:
                yield f"    {family} saddr {{ {_format_elements(theirs)} }} drop"
        yield "  }"


def _source_rules(endpoints: Iterable[EndpointRecord]) -> str:
    """The table for the third filter. Other links pass, so it does no harm under a release that does not know it."""
    return "\n".join(
        (
            f"table bridge {SOURCES} {{",
            "  set links { type ifname; }",
            "  set macs { type ifname . ether_addr; }",
            "  set addresses { type ifname . ipv4_addr; }",
            "  chain prerouting { type filter hook prerouting priority -10; policy accept;",
            "    iifname != @links accept",
            "    iifname . ether saddr != @macs drop",
            "    iifname . ip saddr @addresses accept",
            "    iifname . arp saddr ip @addresses iifname . arp saddr ether @macs accept",
            "    drop",
            "  }",
            "}",
            *map(_source_elements, endpoints),
        )
    )


def _source_elements(endpoint: EndpointRecord) -> str:
    """Commands that add a container to the table of `_source_rules`."""
    link = quote.link(endpoint.link)
    return "\n".join(
        (
            f"add element bridge {SOURCES} macs {{ {link} . {mac_for_address(endpoint.address)} }}",
            f"add element bridge {SOURCES} addresses {{ {link} . {quote.address(endpoint.address)} }}",
            f"add element bridge {SOURCES} links {{ {link} }}",
        )
    )


def _format_elements(addresses: Iterable[str]) -> str:
    return ", ".join(map(quote.address, sorted(addresses)))


def _run_nft_transaction(namespace: Path, commands: str, replacing: str = "") -> None:
    """Run commands in one transaction, after deleting the table `replacing`. Blocking. Raises Internal, OSError."""
    delete = f"add table bridge {replacing}\ndelete table bridge {replacing}\n" if replacing else ""
    netns.call(namespace, lambda: apply_here(delete + commands))


def _lacks_bridge_family(error: ShoalError) -> bool:
    """The kernel refuses the table, or in older versions its base chain."""
    codes = (errno.EOPNOTSUPP, errno.EAFNOSUPPORT, errno.ENOENT)
    return any(f"Could not process rule: {os.strerror(code)}" in error.message for code in codes)


class BridgeFilters:
    """Writes the tables. Neither method is safe for concurrent use on one network."""

    def __init__(
        self, state: OverlayState, pool: Pool, directory: Path, sandboxes: Callable[[], Collection[SandboxRecord]]
    ) -> None:
        """`directory`: has the networks' namespaces."""
        self._state = state
        self._pool = pool
        self._directory = directory
        self._sandboxes = sandboxes
        self._written: dict[str, str] = {}
        """By network; without those whose namespace may have a table from the last daemon."""
        self._with_sources: set[str] = set()

    def forget(self, network_id: str) -> None:
        self._written.pop(network_id, None)
        self._with_sources.discard(network_id)

    def reset(self, network_id: str) -> None:
        """The network has a new namespace."""
        self.forget(network_id)
        self._written[network_id] = ""

    async def write(self, network_id: str, *, force: bool = False) -> None:
        """The table of `render_rules`. Raises Internal, OSError."""
        network = self._state.networks.get(network_id)
        if network is None:
            return
        wanted = render_rules(network, self._state.services_on(network_id))
        if wanted != self._written.get(network_id) or (force and wanted):
            try:
                await self._pool.run(_run_nft_transaction, self._directory / network_id, wanted, TABLE)
            except ShoalError as error:
                # An old table would stay in force, and drop the traffic of new nodes.
                if self._written.get(network_id) or not _lacks_bridge_family(error):
                    raise
                # Public ports still work on such a kernel, but private ones must not.
                if network.stale_addresses or any(service.isolated for service in self._state.services_on(network_id)):
                    raise
                if network.ingress:
                    log.warning("tasks can reach each other on the ingress network error=%s", error)
                    return
            self._written[network_id] = wanted

    async def write_sources(self, network: Overlay, joining: EndpointRecord | None = None) -> None:
        """Without `joining`, replace the table, which drops the containers that have left. Raises OSError."""
        if not network.ingress:
            return
        path = self._directory / network.id
        if joining is not None and network.id in self._with_sources:
            with suppress(ShoalError):  # the table is gone
                await self._pool.run(_run_nft_transaction, path, _source_elements(joining))
                return
        endpoints = [
            endpoint for box in self._sandboxes() for endpoint in box.endpoints if endpoint.network_id == network.id
        ]
        try:
            await self._pool.run(_run_nft_transaction, path, _source_rules(endpoints), SOURCES)
        except ShoalError as error:  # published ports still work on a kernel without the bridge family
            log.warning("source addresses on the ingress network are not checked error=%s", error)
        else:
            self._with_sources.add(network.id)
