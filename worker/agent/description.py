"""A node's description of its host for the swarm: the scheduler counts with the resources, constraints match the
rest."""

from __future__ import annotations

import platform
import socket
from collections.abc import Iterable, Mapping
from pathlib import Path

from api.types.levels import LEVEL
from api.types.objects import EngineDescription, NodeDescription
from base import cpus
from base.clock import NS

MEMINFO = Path("/proc/meminfo")


def memory_bytes(meminfo: str) -> int:
    """MemTotal of /proc/meminfo's text, in bytes; 0 without the line."""
    for line in meminfo.splitlines():
        if line.startswith("MemTotal:"):
            return int(line.split()[1]) * 1024
    return 0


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
        nano_cpus=len(cpus.for_containers()) * NS,
        memory_bytes=memory_bytes(MEMINFO.read_text()),
        engine=EngineDescription(engine_version=engine_version, labels=dict(labels), plugins=sorted(plugins)),
        level=LEVEL,
    )
