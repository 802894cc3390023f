"""Reads what a host's filter table lets in, from the output of `iptables -S`. Pure."""

import re
from typing import Final, NamedTuple

from api.types.wireguard import LINK

WEB_PORTS: Final = ("80/tcp", "443/tcp")
_PORTS: Final = re.compile(r"--dports? ([0-9:,]+)")
_REFUSAL: Final = re.compile(r"-P INPUT DROP|-A INPUT -j (DROP|REJECT)\b.*")
_PROTOCOL: Final = re.compile(r"-p (tcp|udp) ")
_HARMLESS: Final = re.compile(rf"--dports? |-i lo |-i {LINK} |-p icmp |state (RELATED,)?ESTABLISHED |--sport ")
"""Marks of a rule that accepts no new connection to a port that it does not name, unless it has a negation."""


class Input(NamedTuple):
    refuses: bool
    """The chain INPUT refuses what no rule has accepted."""
    ports: frozenset[str]
    """Named by rules that do not refuse them, as `443/tcp`."""
    is_simple: bool
    """No other port can be open: no rule accepts by address or link, or calls another chain. WireGuard's link does not
    count, because it opens no port to the outside."""
    accepts_tunnel: bool
    """A rule accepts packets because they arrive on WireGuard's link."""


def read_input(listing: str) -> Input:
    lines = listing.splitlines()
    # A rule after the refusal of everything has no effect. Appending one is the usual mistake.
    end = next((at for at, line in enumerate(lines) if line.startswith("-A") and _REFUSAL.fullmatch(line)), len(lines))
    effective = [line for at, line in enumerate(lines) if at < end or not line.startswith("-A INPUT ")]
    passing = [line for line in effective if line.startswith("-A ") and not re.search(r"-j (DROP|REJECT|LOG)\b", line)]
    incoming = [line for line in passing if not line.startswith(("-A OUTPUT ", "-A FORWARD "))]
    ports: set[str] = set()
    for line in incoming:
        protocol = _PROTOCOL.search(line)
        for item in ",".join(_PORTS.findall(line)).split(","):
            first, _, last = item.partition(":")
            if first and protocol:
                ports.update(f"{number}/{protocol[1]}" for number in range(int(first), int(last or first) + 1))
    is_simple = all(_HARMLESS.search(line) and " ! " not in line for line in incoming if line.startswith("-A INPUT "))
    accepts_tunnel = any(f" -i {LINK} " in line for line in incoming)
    return Input(any(map(_REFUSAL.fullmatch, lines)), frozenset(ports), is_simple, accepts_tunnel)


def accept_command(port: str) -> str:
    """`port`: such as `443/tcp`."""
    number, _, protocol = port.partition("/")
    return f"iptables -I INPUT -p {protocol} --dport {number} -j ACCEPT"
