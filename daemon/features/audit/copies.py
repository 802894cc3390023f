"""Sends entries to the other nodes that keep a copy, so that they outlive the node that received the request."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from api.errors import ShoalError
from api.types.audit import AUDIT_COPY_SERVICE, AuditBatch, AuditEntry
from api.types.objects import Node
from daemon.features.nodeservice import WAIT_S, Nodes, run_with_timeout

BATCH: Final = 100
"""Entries in one message."""
QUEUED_MAX: Final = 2000
"""For each node; older ones are dropped."""
PAUSE_S: Final = 0.5
RETRY_S: Final = 10.0


class Copies:
    def __init__(self) -> None:
        self._queues: dict[str, list[AuditEntry]] = {}
        self._retry_s: dict[str, float] = {}
        self._queued = asyncio.Event()

    def add(self, node_ids: Iterable[str], entry: AuditEntry) -> None:
        for node_id in node_ids:
            queue = self._queues.setdefault(node_id, [])
            queue.append(entry)
            del queue[:-QUEUED_MAX]
            self._queued.set()

    async def run(self, nodes_now: Callable[[], Nodes | None]) -> None:
        while True:
            if not self._queues:
                self._queued.clear()
                await self._queued.wait()
            await asyncio.sleep(PAUSE_S)
            await self.send(nodes_now())

    async def send(self, nodes: Nodes | None) -> None:
        """`nodes`: None unless this node is a manager."""
        if nodes is not None:
            now = asyncio.get_running_loop().time()
            async with asyncio.TaskGroup() as group:
                for node_id in self._queues:
                    if self._retry_s.get(node_id, 0.0) <= now:
                        group.create_task(self._send_to(nodes, node_id), name="audit/copy")

    async def _send_to(self, nodes: Nodes, node_id: str) -> None:
        node, queue = nodes.view.get(Node, node_id), self._queues[node_id]
        self._retry_s[node_id] = asyncio.get_running_loop().time() + RETRY_S
        with suppress(ShoalError):
            while queue and node is not None:
                sent = queue[:BATCH]
                await run_with_timeout(2 * WAIT_S, _deliver_to_node(nodes, node, sent))
                ids = {entry.id for entry in sent}
                queue[:] = [entry for entry in queue if entry.id not in ids]
            del self._queues[node_id], self._retry_s[node_id]


async def _deliver_to_node(nodes: Nodes, node: Node, entries: list[AuditEntry]) -> None:
    async with nodes.connect(node, AUDIT_COPY_SERVICE) as stream:
        await stream.send(AuditBatch(entries=entries))
        await stream.receive(AuditBatch)
