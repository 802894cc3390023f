"""The commands that open the swarm's ports in ufw and firewalld. Pure.

They only add and remove Shoal's own rules, and never turn a firewall on or reload it, so SSH stays reachable. The
swarm's ports open for single nodes, because VXLAN has no authentication.
"""

import shlex
from collections.abc import Iterable, Iterator
from ipaddress import ip_address
from typing import Final

from api.types.wireguard import LINK

KINDS: Final = ("ufw", "firewalld")
WEB_PORTS: Final = (80, 443)
_MANAGER_PORT, _PEER_PORT, _ENCRYPTED_PORT = 2377, 7946, 4799
_ZONE: Final = """\
link=$(ip -o address show to "$1" | awk '{ print $2; exit }')
zone=$(firewall-cmd --get-zone-of-interface="$link" 2>/dev/null) || zone=$(firewall-cmd --get-default-zone)
"""


def build_script(
    kind: str, peers: Iterable[str], data_port: int, *, remove: bool = False, wireguard_port: int = 0
) -> str:
    """Its argument is the host's own address. Raises ValueError for an invalid address.

    Args:
        wireguard_port: with it, that port and the proxy's open for all addresses. WireGuard ignores strangers, and the
            daemon filters what arrives on its link.
    """
    public = [*(f"{port}/tcp" for port in WEB_PORTS), f"{wireguard_port:d}/udp"] if wireguard_port else []
    addresses = [str(ip_address(peer)) for peer in peers]
    if kind == "ufw":
        rules = [rule for address in addresses for rule in _ufw_rules(address, data_port)]
        if public:
            rules += [*(f"allow {port}" for port in public), f"allow in on {LINK}"]
        return "".join(f"ufw delete {rule}\n" if remove else f"ufw {rule} comment shoal\n" for rule in rules)
    rules = [rule for address in addresses for rule in _rich_rules(address, data_port)]
    groups = (
        [f"--{'remove' if remove else 'add'}-rich-rule={rule}" for rule in rules],
        [f"--add-port={port}" for port in public],
    )
    commands = (f"{scope} {shlex.join(group)}" for group in groups if group for scope in ("--permanent", ""))
    return _ZONE + "".join(f'firewall-cmd -q --zone="$zone" {command}\n' for command in commands)


def _ufw_rules(address: str, data_port: int) -> Iterator[str]:
    yield f"allow from {address} to any port {_MANAGER_PORT},{_PEER_PORT} proto tcp"
    yield f"allow from {address} to any port {data_port},{_ENCRYPTED_PORT} proto udp"
    yield f"allow from {address} to any proto esp"


def _rich_rules(address: str, data_port: int) -> Iterator[str]:
    source = f'rule family="ipv{ip_address(address).version}" source address="{address}"'
    for port, protocol in ((_MANAGER_PORT, "tcp"), (_PEER_PORT, "tcp"), (data_port, "udp"), (_ENCRYPTED_PORT, "udp")):
        yield f'{source} port port="{port}" protocol="{protocol}" accept'
    yield f'{source} protocol value="esp" accept'


def build_port_script(kind: str, port: int) -> str:
    """Opens a TCP port for all addresses. Its argument is the host's own address."""
    if kind == "ufw":
        return f"ufw allow {port:d}/tcp comment shoal\n"
    scopes = ("--permanent", "")
    return _ZONE + "".join(f'firewall-cmd -q --zone="$zone" {scope} --add-port={port:d}/tcp\n' for scope in scopes)


def format_port_command(kind: str, port: int, address: str) -> str:
    """The same for a person to type on the host with that address."""
    if kind == "ufw":
        return f"sudo ufw allow {port:d}/tcp"
    # The link with the node's address need not be in the default zone.
    script = "; ".join(build_port_script(kind, port).splitlines())
    return shlex.join(["sudo", "sh", "-c", script, "-", address])
