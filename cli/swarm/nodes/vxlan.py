"""Tries the port of overlay networks between a new host and a node, for a swarm without WireGuard."""

import re
import secrets
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from api.errors import Conflict, ShoalError
from api.types.labels import SSH
from api.types.swarm_views import NodeView
from api.types.system import SystemInfo
from cli import output
from cli.swarm.nodes.host import Host
from cli.swarm.nodes.state import address_of, is_healthy, is_manager, labels_of, name_of

TRIAL_S: Final = 15.0
PROGRAM: Final = """
import select, socket, sys, time
role, address, port, token, seconds = sys.argv[1:]
family = socket.AF_INET6 if ":" in address else socket.AF_INET
receiver = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_UDP)
sender = socket.socket(family, socket.SOCK_DGRAM)
def message(kind):
    return bytes(8) + (token + kind).encode()
def send(kind, destination):
    try:
        sender.sendto(message(kind), (destination, int(port)))
    except OSError:
        pass
result, next_request, end = "nothing", 0, time.monotonic() + float(seconds)
while time.monotonic() < end:
    if role == "ask" and time.monotonic() > next_request:
        send("request", address)
        next_request = time.monotonic() + 0.2
    if not select.select([receiver], [], [], 0.2)[0]:
        continue
    packet, source = receiver.recvfrom(256)
    if role == "ask" and packet.endswith(message("response")):
        result = "received"
        send("end", address)
        break
    if role == "respond" and packet.endswith(message("request")):
        result = "received"
        send("response", source[0])
    if role == "respond" and packet.endswith(message("end")):
        break
print(result)
"""
"""Both ends send to the port itself from another one, as VXLAN does, so a firewall that accepts only responses does not
pass. A raw socket gets what the host's firewall has accepted, also while the kernel's VXLAN has the port. VXLAN
discards the messages, because their header has no flags."""


def check(host: Host, nodes: Sequence[NodeView], port: int) -> None:
    """Raises Conflict if datagrams do not pass in both directions. Warns if that cannot be tried."""
    untried = f"UDP port {port} was not tried, and overlay networks need it between all nodes"
    candidates = [node for node in nodes if is_healthy(node) and SSH in labels_of(node)]
    if not candidates:
        output.warn(f"{untried}: no node that is up has the label {SSH}")
        return
    node = max(candidates, key=is_manager)
    try:
        with Host(labels_of(node)[SSH]) as other:
            has_arrived, has_returned = _exchange_probes(
                host, other, _data_path_address(other) or address_of(node), port
            )
    except ShoalError as error:
        output.warn(f"{untried}: {error.message}")
        return
    if has_returned:
        return
    direction = f"from {name_of(node)} to it" if has_arrived else f"from it to {name_of(node)}"
    raise Conflict(
        f"{host.name} has not joined, because its overlay networks would not work: nothing arrives at UDP port {port} "
        f"{direction}. Allow that port between the nodes in the firewalls of the hosts and of your provider, or run "
        "shoal wireguard on, which a host behind NAT needs. Then repeat this command"
    )


def _data_path_address(host: Host) -> str:
    """The node's `--data-path-addr`, which the API does not show; empty without one. Its other addresses need not
    accept overlay traffic."""
    root = host.daemon.get("/info", SystemInfo).docker_root_dir
    state = host.run('cat "$1/swarm/state.json"', root, what="read the node's addresses")
    match = re.search(r'"data_path_addr": *"([^"]*)"', state)
    return match[1] if match else ""


def _exchange_probes(host: Host, other: Host, address: str, port: int) -> tuple[bool, bool]:
    """Whether `other`, which has `address`, has received a request, and whether `host` has received the response."""
    token = secrets.token_hex(8)

    def run(end: Host, role: str) -> bool:
        arguments = (PROGRAM, role, address, str(port), token, str(TRIAL_S))
        return end.run('exec python3 -I -c "$@"', *arguments, what="send datagrams").strip() == "received"

    with ThreadPoolExecutor(1) as pool:
        responding = pool.submit(run, other, "respond")
        has_returned = run(host, "ask")
        return responding.result(), has_returned
