"""Finds containers on the other nodes, and remembers which nodes did not respond."""

import logging
import re
from collections.abc import Awaitable, Callable

from api.types.objects import Node, Task
from api.types.remotecontainers import LOOKUP_SERVICE, ContainerLookup, ContainerMatch
from daemon.features.nodeservice import WAIT_S, Nodes, ask_all

log = logging.getLogger(__name__)

_CONTAINER_ID = re.compile(r"[0-9a-f]{12,64}")


def node_of_task(nodes: Nodes, ref: str) -> Node | None:
    """The other node that has a task's container of this name or ID."""
    by_name = nodes.view.get(Task, ref.rpartition(".")[2])
    if by_name is not None and by_name.name == ref.removeprefix("/"):
        tasks = [by_name]
    elif _CONTAINER_ID.fullmatch(ref):
        tasks = [task for task in nodes.view.all(Task) if task.status.container_id.startswith(ref)]
    else:
        return None
    if len(tasks) != 1 or tasks[0].node_id == nodes.own_id:
        return None
    return nodes.view.get(Node, tasks[0].node_id)


class ContainerSearch:
    """For one request."""

    def __init__(self, nodes: Nodes, logged: set[str]) -> None:
        """`logged`: the nodes whose failure is in the log already."""
        self.nodes = nodes
        self._logged = logged
        self.failures: dict[str, str] = {}
        """By node ID, why the node's containers are missing."""

    async def ask_others[T](self, ask: Callable[[Node], Awaitable[T]], limit_s: float = WAIT_S) -> list[tuple[Node, T]]:
        responses = await ask_all(self.nodes.others(), ask, limit_s)
        for node, reason in responses.failures:
            self.failures[node.id] = f"containers of node {node.shown_name} are missing: {reason}"
            # Monitors list containers every few seconds, so a node that stays away is logged once.
            if node.id not in self._logged:
                log.warning("%s", self.failures[node.id])
            self._logged.add(node.id)
        self._logged.difference_update(node.id for node, _ in responses.results)
        return responses.results

    async def look_up(self, lookup: ContainerLookup) -> list[tuple[Node, ContainerMatch]]:
        async def ask(node: Node) -> ContainerMatch:
            async with self.nodes.connect(node, LOOKUP_SERVICE) as stream:
                await stream.send(lookup)
                return await stream.receive(ContainerMatch)

        return [(node, match) for node, match in await self.ask_others(ask) if match.found]
