"""Says on which nodes a published port is not open to everyone. That is often intended, so it fails no command."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.client.client import Client
from api.errors import Forbidden, NotSupported, ShoalError
from api.types.firewall import FIRST_PORT, LAST_PORT, NodeFirewall
from base.hints import with_sudo

NODES_MAX: Final = 5
LINES_MAX: Final = 10
THIS_HOST: Final = "this host"


class _Closed(NamedTuple):
    protocol: str
    number: int
    command: str
    range_command: str


def read(client: Client, ports: Sequence[str] = ()) -> list[NodeFirewall]:
    """Of all nodes. If the request fails, one entry stands for them all. `ports`: not published yet, as `5432/tcp`."""
    try:
        return client.get("/swarm/firewalls", list[NodeFirewall], ports=",".join(ports) or None)
    except ShoalError as error:
        return _report_failure("any node", error)


def read_own(client: Client) -> list[NodeFirewall]:
    """As `read`, for only the daemon's host."""
    try:
        return [replace(client.get("/debug/firewall", NodeFirewall), node=THIS_HOST)]
    except ShoalError as error:
        return _report_failure(THIS_HOST, error)


def _report_failure(node: str, error: ShoalError) -> list[NodeFirewall]:
    # A release without the endpoint closes no port, and a role that may not ask would get this line every time.
    if isinstance(error, (NotSupported, Forbidden)):
        return []
    return [NodeFirewall(node=node, unchecked=error.message)]


def group_filtered(nodes: Sequence[NodeFirewall], only: Collection[str] | None = None) -> Iterator[tuple[str, str]]:
    """A sentence that names the nodes, and the command, for each port or range of ports. Pure.

    Args:
        only: the ports of interest, as `8080/tcp`. A route with HTTPS also needs the port for HTTP, for its redirects
            and its certificate.
    """
    names: dict[_Closed, list[str]] = {}
    for node in nodes:
        for filtered in node.filtered:
            if only is None or filtered.port in only or filtered.redirects_to in only:
                number, _, protocol = filtered.port.partition("/")
                closed = _Closed(protocol, int(number), filtered.command, filtered.range_command)
                names.setdefault(closed, []).append(node.node)
    for first, *others in _list_ranges(names):
        subject, command = f"port {first.number}", first.command
        if others:
            last = others[-1].number
            subject = f"port range {first.number}-{last}"
            command = first.range_command.replace(FIRST_PORT, str(first.number)).replace(LAST_PORT, str(last))
        yield f"{subject}/{first.protocol} is not open to everyone on {_format_nodes(names[first])}", with_sudo(command)


def _list_ranges(names: Mapping[_Closed, Sequence[str]]) -> list[list[_Closed]]:
    """Consecutive ports that one command opens on the same nodes. `names`: the nodes of each port."""
    ranges: list[list[_Closed]] = []
    latest: dict[tuple[str, ...], list[_Closed]] = {}
    for closed in sorted(names):
        kind = (closed.protocol, closed.range_command, *names[closed])
        if not (closed.range_command and kind in latest and latest[kind][-1].number + 1 == closed.number):
            latest[kind] = []
            ranges.append(latest[kind])
        latest[kind].append(closed)
    return ranges


def describe(nodes: Sequence[NodeFirewall]) -> list[str]:
    """Pure."""
    return [*describe_filtered(nodes, None), *describe_nodes(nodes)]


def describe_filtered(nodes: Sequence[NodeFirewall], only: Collection[str] | None) -> list[str]:
    """`only`: see `group_filtered`. Pure."""
    lines = [f"{text}. If it should be, run there: {command}" for text, command in group_filtered(nodes, only)]
    if len(lines) > LINES_MAX:
        lines[LINES_MAX:] = ["more ports are not open to everyone: on a node, sudo shoal doctor lists them"]
    return lines


def describe_nodes(nodes: Sequence[NodeFirewall]) -> list[str]:
    """What concerns all ports of a node. Pure."""
    lines = [f"{text}: run sudo shoal doctor there" for text in (*describe_errors(nodes), *_describe_chains(nodes))]
    return [*lines, *describe_unchecked(nodes)]


def describe_errors(nodes: Sequence[NodeFirewall]) -> Iterator[str]:
    if failing := [node.node for node in nodes if node.error]:
        yield f"published ports are closed to other machines on {_format_nodes(failing)}"


def _describe_chains(nodes: Sequence[NodeFirewall]) -> Iterator[str]:
    """Other rules of such a chain may accept the packets."""
    names: dict[str, list[str]] = {}
    for node in nodes:
        for chain in node.dropping_chains:
            names.setdefault(chain, []).append(node.node)
    for chain, node_names in names.items():
        yield f"the chain {chain} may drop packets for published ports on {_format_nodes(node_names)}"


def describe_unchecked(nodes: Sequence[NodeFirewall]) -> Iterator[str]:
    """One sentence, because each node's reason may be different."""
    if unchecked := [node for node in nodes if node.unchecked]:
        names, first = _format_nodes([node.node for node in unchecked]), unchecked[0]
        reason = first.unchecked.partition("\n")[0]
        if any(node.unchecked != first.unchecked for node in unchecked):
            reason = f"{first.node}: {reason}"
        yield f"the firewall could not be checked on {names} ({reason}), so ports may be closed there"


def _format_nodes(names: Sequence[str]) -> str:
    more = f" and {len(names) - NODES_MAX} more" if len(names) > NODES_MAX else ""
    return ", ".join(names[:NODES_MAX]) + more
