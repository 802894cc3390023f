"""Derives the kernel links of a sandbox from its record. Pure."""

from __future__ import annotations

from pathlib import Path

from api.types.network import OPTION_MTU
from worker.engine.networks import endpointoptions, macvlan
from worker.engine.networks.kernel.linkplans import EndpointPlan
from worker.engine.networks.model import NetworkRecord, SandboxRecord
from worker.engine.networks.store import NetworkStore


def plan_links(
    sandbox: SandboxRecord, catalog: NetworkStore, overlays: Path, overlay_bridge: str
) -> list[EndpointPlan]:
    """The links of a sandbox. Networks that the catalog has lost are left out: the links exist already.

    Args:
        overlays: the directory with the namespaces of overlay networks.
        overlay_bridge: the bridge's name in each namespace of an overlay.
    """
    first, first6 = sandbox.way_out, sandbox.way_out6
    return [
        EndpointPlan(
            link=made.link,
            bridge=overlay_bridge if made.overlay else catalog.networks[made.network_id].bridge,
            interface=made.interface,
            mac=made.mac,
            address=made.address,
            prefix_len=made.prefix_len,
            gateway=made.gateway if made is first else "",
            mtu=_mtu_of(catalog.networks[made.network_id]),
            within=overlays / made.network_id if made.overlay else None,
            routes=made.routes,
            parent=made.parent,
            mode=macvlan.parse_mode(catalog.networks[made.network_id].options) if made.parent else 0,
            address6=made.address6,
            prefix_len6=made.prefix_len6,
            gateway6=made.gateway6 if made is first6 else "",
            link_local=made.link_local,
            sysctls=endpointoptions.parse_sysctls(made.driver_options, made.interface),
        )
        for made in sandbox.endpoints
        if (made.link or made.parent) and made.network_id in catalog.networks
    ]


def _mtu_of(network: NetworkRecord) -> int:
    """0 stands for the MTU of the parent."""
    return 0 if network.parent and network.get_option(OPTION_MTU, "0") == "0" else network.mtu
