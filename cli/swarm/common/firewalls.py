"""Says on which nodes a published port is not open to everyone. That is often intended, so it fails no command."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.firewall import FilteredPort, NodeFirewall

NODES_MAX: Final = 5
LINES_MAX: Final = 10


def read(client: Client) -> list[NodeFirewall]:
    """Empty if the manager cannot tell."""
    try:
        return client.get("/swarm/firewalls", list[NodeFirewall])
    except ShoalError:
        return []


def group_filtered(nodes: Sequence[NodeFirewall]) -> Iterator[tuple[FilteredPort, str]]:
    """Each port and command once, with a sentence that names its nodes. Pure."""
    names: dict[tuple[str, str], list[str]] = {}
    for node in nodes:
        for filtered in node.filtered:
            names.setdefault((filtered.port, filtered.command), []).append(node.node)
    for (port, command), node_names in names.items():
        text = f"port {port} is not open to everyone on {_format_nodes(node_names)}"
        yield FilteredPort(port=port, command=command), text


def describe(nodes: Sequence[NodeFirewall], only: Collection[str] | None = None) -> list[str]:
    """`only`: the ports of interest, as `8080/tcp`. Pure."""
    return [*describe_filtered(nodes, only), *_describe_errors(nodes)]


def describe_filtered(nodes: Sequence[NodeFirewall], only: Collection[str] | None) -> list[str]:
    lines = [
        f"{text}. If it should be, run there: {filtered.command}"
        for filtered, text in group_filtered(nodes)
        if only is None or filtered.port in only
    ]
    if len(lines) > LINES_MAX:
        lines[LINES_MAX:] = ["more ports are not open to everyone: shoal doctor lists them"]
    return lines


def _describe_errors(nodes: Sequence[NodeFirewall]) -> Iterator[str]:
    if failing := [node.node for node in nodes if node.error]:
        yield f"published ports are closed to other machines on {_format_nodes(failing)}: run shoal doctor there"


def _format_nodes(names: Sequence[str]) -> str:
    more = f" and {len(names) - NODES_MAX} more" if len(names) > NODES_MAX else ""
    return ", ".join(names[:NODES_MAX]) + more
