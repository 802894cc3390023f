"""Tries the connections between the managers that remain while one is away.

The swarm's own state shows only that the leader reaches each of them. A firewall with a rule for each address may
still keep them apart, and then they elect no new leader.
"""

import itertools
from collections.abc import Collection, Sequence
from typing import Final

from api.errors import Conflict, ShoalError
from api.types.labels import SSH
from api.types.swarm_views import ManagerStatusView, NodeView
from cli import output
from cli.swarm.nodes.host import Host
from cli.swarm.nodes.state import is_healthy, is_manager, labels_of, name_of

PROGRAM: Final = """
import socket, sys
for address in sys.argv[1:]:
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host.strip("[]"), int(port)), 10).close()
    except OSError:
        print(address)
"""

Path = tuple[str, str]
"""From one manager to another, by their node IDs."""


def check(nodes: Sequence[NodeView], leaving: Sequence[NodeView], *, removes: bool) -> None:
    """Raises Conflict if the others would have no quorum without one of `leaving`. `removes`: it does not return."""
    managers = [node for node in nodes if is_manager(node)]
    # Of two managers one remains, which needs no connection.
    if len(managers) < 3 or not any(is_manager(node) and is_healthy(node) for node in leaving):
        return
    working = [node for node in managers if is_healthy(node)]
    blocked = _blocked_paths(working)
    voters = len(managers) - 1 if removes else len(managers)
    for node in filter(is_manager, leaving):
        others = {other.id: other for other in working if other.id != node.id}
        paths = [(source, target) for source, target in blocked if source in others and target in others]
        if paths and not can_elect(others, paths, needed=voters // 2 + 1):
            source, target = others[paths[0][0]], others[paths[0][1]]
            raise Conflict(
                f"the swarm would lose its quorum without {name_of(node)}: {name_of(source)} cannot reach "
                f"{name_of(target)} at {_address_of(target)}. Allow that TCP port between all "
                "managers, in the firewalls "
                "of the hosts and of your provider"
            )


def can_elect(managers: Collection[str], blocked: Collection[Path], *, needed: int) -> bool:
    """Whether one of them has connections in both directions with enough others."""
    votes = dict.fromkeys(managers, 1)
    for one, other in itertools.combinations(managers, 2):
        if (one, other) not in blocked and (other, one) not in blocked:
            votes[one] += 1
            votes[other] += 1
    return max(votes.values(), default=0) >= needed


def _blocked_paths(managers: Sequence[NodeView]) -> list[Path]:
    """A path that cannot be tried counts as open, with a warning."""
    blocked = []
    for source in managers:
        untried = f"the connections from {name_of(source)} to the other managers were not tried"
        if SSH not in labels_of(source):
            output.warn(f"{untried}: it has no label {SSH}")
            continue
        targets = {_address_of(target): target.id for target in managers if target.id != source.id}
        try:
            with Host(labels_of(source)[SSH]) as host:
                failed = host.run('exec python3 -I -c "$@"', PROGRAM, *targets, what="try the other managers")
        except ShoalError as error:
            output.warn(f"{untried}: {error.message}")
            continue
        blocked += [(source.id, targets[address]) for address in failed.split() if address in targets]
    return blocked


def _address_of(manager: NodeView) -> str:
    assert isinstance(manager.manager_status, ManagerStatusView)
    return manager.manager_status.addr
