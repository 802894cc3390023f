"""A plan as the configuration of `wg`, and as firewall rules. Pure.

Keys come from other nodes, so every value is parsed before it is written.
"""

import re
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Interface
from typing import Final

from api.types.wireguard import LINK, Phase, WireGuardPlan
from worker.engine.networks.kernel.xfrm import PORT as ENCRYPTED_PORT

TABLE: Final = "shoal_wireguard"
REMOVE_RULES: Final = f"add table inet {TABLE}\ndelete table inet {TABLE}"
CHECK_PORT: Final = 1
"""Nothing listens there. The kernel's refusal shows that the host's firewall accepts the link's packets."""
KEEPALIVE_S: Final = 20
SEGMENT_BYTES: Final = 1160
"""For copies between nodes. It fits a path of 1,280 bytes. A router that drops larger packets in silence can lower the
segment size of plain TCP, but not of TCP in the tunnel."""
_CLAMP: Final = f"tcp flags syn tcp option maxseg size set {SEGMENT_BYTES}"
_KEY: Final = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")


def render_settings(plan: WireGuardPlan, private_key: str, *, behind_nat: bool) -> str:
    """For `wg syncconf`. A peer with an invalid key or endpoint is left out."""
    lines = ["[Interface]", f"PrivateKey = {private_key}", f"ListenPort = {plan.port:d}"]
    for peer in plan.peers:
        if _KEY.fullmatch(peer.public_key) and (not peer.endpoint or _is_ipv4(peer.endpoint)):
            allowed = ", ".join(f"{IPv4Address(address)}/32" for address in peer.addresses)
            lines += ["[Peer]", f"PublicKey = {peer.public_key}", f"AllowedIPs = {allowed}"]
            if peer.endpoint:
                lines.append(f"Endpoint = {peer.endpoint}:{plan.port:d}")
            lines += [f"PersistentKeepalive = {KEEPALIVE_S if behind_nat else 'off'}"]
    return "\n".join(lines) + "\n"


def lasting_part(dump: str) -> str:
    """Of `wg show LINK dump`: the public key, the port, and each peer's key and addresses. Endpoints, handshakes and
    counters change by themselves."""
    own, *peers = [line.split("\t") for line in dump.splitlines()] or [[]]
    listed = sorted(" ".join([fields[0], *sorted(fields[3].split(","))]) for fields in peers)
    return "\n".join([" ".join(own[1:3]), *listed])


def _is_ipv4(text: str) -> bool:
    try:
        IPv4Address(text)
    except ValueError:
        return False
    return True


def render_rules(plan: WireGuardPlan, peer_port: int, *, subnet_in_use: bool = False) -> str:
    """One transaction that replaces the table.

    Args:
        subnet_in_use: the host has addresses or routes of its own in the tunnel's subnet. Dropping that traffic would
            cut the host off from its managers or its administrator. Plain VXLAN is dropped all the same.
    """
    outside = [] if subnet_in_use else [f"ip daddr {IPv4Interface(plan.address).network} drop"]
    if plan.phase is Phase.ENFORCED:
        outside.append(f"{_vxlan_match(plan)} drop")
    chains = {
        "input": [*_input_rules(plan, peer_port), *outside],
        "forward": _forward_rules(),
        "output": [*_output_rules(), *outside],
    }
    lines = [REMOVE_RULES, f"table inet {TABLE} {{"]
    for name, chain_rules in chains.items():
        lines += [f"chain {name} {{", f"type filter hook {name} priority -10; policy accept;", *chain_rules, "}"]
    return "\n".join([*lines, "}"])


def _vxlan_match(plan: WireGuardPlan) -> str:
    return f"udp dport {{ {plan.data_port:d}, {ENCRYPTED_PORT} }}"


def _input_rules(plan: WireGuardPlan, peer_port: int) -> Iterator[str]:
    """Other nodes reach only Shoal's ports, so a firewall can accept everything on the link."""
    yield f'iifname "{LINK}" {_CLAMP}'
    tcp = ", ".join(str(port) for port in sorted({CHECK_PORT, peer_port} - {0}))
    for allowed in (_vxlan_match(plan), f"tcp dport {{ {tcp} }}", "meta l4proto { esp, icmp }", "ct state established"):
        yield f'iifname "{LINK}" {allowed} accept'
    yield f'iifname "{LINK}" drop'
    yield 'iifname "lo" accept'


def _forward_rules() -> Iterator[str]:
    """A manager relays. Containers must not send with their host's address in the tunnel."""
    yield f'iifname "{LINK}" oifname != "{LINK}" drop'
    yield f'oifname "{LINK}" iifname != "{LINK}" drop'


def _output_rules() -> Iterator[str]:
    """Without the link, its subnet would follow the default route, so the rules after these drop it."""
    yield f'oifname "{LINK}" {_CLAMP}'
    yield f'oifname {{ "lo", "{LINK}" }} accept'
