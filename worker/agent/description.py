"""A node's description of its host for the swarm: the scheduler counts with the resources, constraints match the
rest."""

import platform
import socket
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Network, collapse_addresses
from pathlib import Path

from api.rules.network.ipam import parse_routes
from api.types.levels import LEVEL
from api.types.objects import EngineDescription, NodeDescription
from base import cpus
from base.clock import NS

MEMINFO, ROUTES = Path("/proc/meminfo"), Path("/proc/thread-self/net/route")
ROUTES_MAX = 32


def memory_bytes(meminfo: str) -> int:
    """MemTotal of /proc/meminfo's text, in bytes; 0 without the line."""
    for line in meminfo.splitlines():
        if line.startswith("MemTotal:"):
            return int(line.split()[1]) * 1024
    return 0


def private_routes(routes: Iterable[tuple[str, IPv4Network]]) -> list[str]:
    """Of (link, destination). Bridges of local networks come and go, and each change of a description is a write to the
    Raft log, so they are left out."""
    lasting = (
        subnet for link, subnet in routes if subnet.is_private and subnet.prefixlen and not link.startswith("br-")
    )
    return [str(subnet) for subnet in collapse_addresses(lasting)][:ROUTES_MAX]


@lru_cache(maxsize=1)
def _private_routes_in(table: str) -> list[str]:
    """The agent polls the description, and the table rarely changes."""
    return private_routes(parse_routes(table))


def describe(
    engine_version: str, labels: Mapping[str, str], plugins: Iterable[tuple[str, str]] = ()
) -> NodeDescription:
    """The host's present description.

    Args:
        labels: the engine's own (`--label`).
        plugins: (type, name) pairs, `("Volume", "local")`.
    """
    return NodeDescription(
        hostname=socket.gethostname(),
        os="linux",
        architecture=platform.machine(),
        nano_cpus=len(cpus.cpus_for_containers()) * NS,
        memory_bytes=memory_bytes(MEMINFO.read_text()),
        engine=EngineDescription(engine_version=engine_version, labels=dict(labels), plugins=sorted(plugins)),
        level=LEVEL,
        routes=list(_private_routes_in(ROUTES.read_text())),
    )
