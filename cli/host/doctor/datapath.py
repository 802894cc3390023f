"""Judges the overlay data path from this node to the others, by the daemon's probes. Pure."""

from collections.abc import Iterator, Sequence

from api.types.debug import PeerCheck
from api.types.wireguard import LINK
from cli.host.doctor.findings import Finding, fault, ok

ETHERNET_MTU = 1500


def diagnose(peers: Sequence[PeerCheck]) -> Iterator[Finding]:
    lost = [peer for peer in peers if peer.state in ("silent", "no-contact")]
    for peer in lost:
        what = "has stopped responding" if peer.state == "silent" else "has never responded"
        hint = f"check that the host is up, and that firewalls allow UDP port {peer.port} in both directions"
        if peer.in_tunnel:
            hint += f", and on both hosts all packets that arrive on {LINK}"
        yield fault(
            "overlay",
            f"the node at {peer.addr} {what} to probes over {'WireGuard' if peer.in_tunnel else 'VXLAN'}",
            hint,
        )
    responding = [peer for peer in peers if peer.state == "responds"]
    if not responding:
        return
    text = f"{len(responding)} of {len(peers)} nodes that share a network with this one respond over VXLAN"
    measured = [peer for peer in responding if peer.path_mtu]
    if measured:
        smallest = min(measured, key=lambda peer: peer.path_mtu)
        text += f"; path MTU {smallest.path_mtu}"
        if smallest.path_mtu < ETHERNET_MTU:
            text += f" to {smallest.addr}"
    yield ok("overlay", text)
