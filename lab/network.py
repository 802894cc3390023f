"""The lab's network: a bridge inside the switch host, a port for each host, and cuts between hosts.

Invariant: the machine's own network namespace gets no link, address or rule. The whole network goes with the switch.
"""

import contextlib
import subprocess
from collections.abc import Iterable, Mapping

from lab.hosts import joined, run_in
from lab.paths import LabError, base_environment, program, tool_environment
from lab.state import Cut, Host

BRIDGE = "lab0"
GATEWAY = "10.99.0.1"
REGISTRY = "10.99.0.250"
PRIVATE_GATEWAY = "192.168.99.1"
"""Of the hosts behind NAT."""
PREFIX = 24
MANAGERS_FROM, WORKERS_FROM = 11, 101


def address(role: str, number: int, *, behind_nat: bool = False) -> str:
    """Address of the n-th (from 1) manager or worker: 10.99.0.11…, 10.99.0.101…."""
    start = MANAGERS_FROM if role == "manager" else WORKERS_FROM
    if not 1 <= number <= 80:
        raise LabError(f"at most 80 {role}s fit into a lab")
    return f"{_subnet(PRIVATE_GATEWAY if behind_nat else GATEWAY)}.{start + number - 1}"


def _subnet(ip: str) -> str:
    return ip.rpartition(".")[0]


def hardware_address(ip: str) -> str:
    """MAC made from the address: after a power loss the neighbours' ARP entries stay right."""
    return "02:99:" + ":".join(f"{int(part):02x}" for part in ip.split("."))


def make_switch(lab: str, switch: Host) -> None:
    """The bridge, inside the switch host."""
    batch(
        lab,
        switch,
        [
            "link set lo up",
            f"link add {BRIDGE} type bridge forward_delay 0 stp_state 0",
            f"addr add {GATEWAY}/{PREFIX} dev {BRIDGE}",
            f"link set {BRIDGE} up",
        ],
    )


def add_nat(lab: str, switch: Host) -> None:
    """The switch translates the private addresses to its own, with random ports."""
    private = f"{_subnet(PRIVATE_GATEWAY)}.0/{PREFIX}"
    batch(lab, switch, [f"addr add {PRIVATE_GATEWAY}/{PREFIX} dev {BRIDGE}"])
    settings = ["ip_forward=1", "conf.all.send_redirects=0", f"conf.{BRIDGE}.send_redirects=0"]
    run_in(lab, switch, ["sysctl", *(f"net.ipv4.{each}" for each in settings)])
    script = f"""table ip nat {{
        chain forward {{
            type filter hook forward priority 0
            ip daddr {private} ip saddr != {REGISTRY} ct state new drop
        }}
        chain postrouting {{
            type nat hook postrouting priority 100
            ip saddr {private} masquerade random
        }}
    }}\n"""
    _load_rules(lab, switch, script)


def plug(lab: str, switch: Host, host: Host, bridge: str = BRIDGE) -> None:
    """Join a host to a bridge: port named after the host, `eth0` inside."""
    assert host.init is not None
    existing = run_in(lab, switch, ["ip", "-o", "link", "show"])
    if f" {host.name}@" in existing:  # the port of a host that lost its power a moment ago
        with contextlib.suppress(LabError):  # the kernel may have removed the port meanwhile
            batch(lab, switch, [f"link del {host.name}"])
    mac = hardware_address(host.address)
    batch(
        lab,
        switch,
        [
            f"link add {host.name} type veth peer name eth0 address {mac} netns /proc/{host.init.pid}/ns/net",
            f"link set {host.name} master {bridge} up",
        ],
        # The host's process id is unknown in the switch's own /proc, so only the switch's network namespace is entered.
        net_only=True,
    )
    batch(
        lab,
        host,
        [
            "link set lo up",
            f"addr add {host.address}/{PREFIX} dev eth0",
            "link set eth0 up",
            f"route add default via {_subnet(host.address)}.1",
        ],
    )


def cuts_between(left: Iterable[str], right: Iterable[str], *, one_way: bool = False) -> list[Cut]:
    """The cuts that separate two groups of hosts. `one_way`: drop only packets from left to right."""
    pairs = [(a, b) for a in left for b in right]
    for a, b in pairs:
        if a == b:
            raise LabError(f"{a} is on both sides of the partition")
    cuts = {Cut(a, b) for a, b in pairs}
    if not one_way:
        cuts |= {Cut(b, a) for a, b in pairs}
    return sorted(cuts)


def ruleset(cuts: Iterable[Cut], apart: Mapping[str, str] | None = None) -> str:
    """An nft script that replaces all cuts of the switch with these, in one transaction.

    Args:
        apart: address of each host, if the hosts are at several sites. No bridge then sees both ports of a pair, but
            each bridge sees one port and the other host's MAC address.
    """
    rules = ""
    for cut in sorted(cuts):
        rules += f'        iifname "{cut.source}" oifname "{cut.target}" drop\n'
        if apart:
            source, target = hardware_address(apart[cut.source]), hardware_address(apart[cut.target])
            rules += f'        iifname "{cut.source}" ether daddr {target} drop\n'
            rules += f'        oifname "{cut.target}" ether saddr {source} drop\n'
    return (
        "table bridge lab {}\ndelete table bridge lab\ntable bridge lab {\n    chain forward {\n"
        f"        type filter hook forward priority 0; policy accept;\n{rules}    }}\n}}\n"
    )


def apply_cuts(lab: str, switch: Host, cuts: Iterable[Cut], apart: Mapping[str, str] | None = None) -> None:
    """Replace all cuts of the switch with these (`apart` as for `ruleset`)."""
    _load_rules(lab, switch, ruleset(cuts, apart))


def _load_rules(lab: str, switch: Host, script: str) -> None:
    done = subprocess.run(
        joined(lab, switch, [str(program("nft")), "-f", "-"]),
        input=script,
        capture_output=True,
        text=True,
        env=base_environment() | tool_environment(),
        check=False,
    )
    if done.returncode != 0:
        raise LabError(f"nft: {done.stderr.strip()}")


def batch(lab: str, host: Host, lines: list[str], *, net_only: bool = False) -> None:
    """Run several `ip` commands in one process inside a host."""
    assert host.init is not None
    command = ["ip", "-batch", "-"]
    inside = ["nsenter", "--target", str(host.init.pid), "--net", "--", *command] if net_only else None
    done = subprocess.run(
        inside or joined(lab, host, command),
        input="\n".join(lines) + "\n",
        capture_output=True,
        text=True,
        env=base_environment(),
        check=False,
    )
    if done.returncode != 0:
        raise LabError(f"network of {host.name}: {done.stderr.strip()}")
