"""Derives the kernel links of a sandbox from its record. Pure."""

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
            link=endpoint.link,
            bridge=overlay_bridge if endpoint.overlay else catalog.networks[endpoint.network_id].bridge,
            interface=endpoint.interface,
            mac=endpoint.mac,
            address=endpoint.address,
            prefix_len=endpoint.prefix_len,
            gateway=endpoint.gateway if endpoint is first else "",
            mtu=_mtu_of(catalog.networks[endpoint.network_id]),
            within=overlays / endpoint.network_id if endpoint.overlay else None,
            routes=endpoint.routes,
            parent=endpoint.parent,
            mode=macvlan.parse_mode(catalog.networks[endpoint.network_id].options) if endpoint.parent else 0,
            address6=endpoint.address6,
            prefix_len6=endpoint.prefix_len6,
            gateway6=endpoint.gateway6 if endpoint is first6 else "",
            link_local=endpoint.link_local,
            sysctls=endpointoptions.parse_sysctls(endpoint.driver_options, endpoint.interface),
        )
        for endpoint in sandbox.endpoints
        if (endpoint.link or endpoint.parent) and endpoint.network_id in catalog.networks
    ]


def _mtu_of(network: NetworkRecord) -> int:
    """0 stands for the MTU of the parent."""
    return 0 if network.parent and network.get_option(OPTION_MTU, "0") == "0" else network.mtu
