"""The audit log as the API server and other nodes use it.

The node that receives a request writes its entry, because only it knows the client. So it does not matter who leads.
"""

import socket
import time
from contextlib import suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final

from api.errors import ShoalError
from api.server.access.audit import Target
from api.types.audit import (
    AUDIT_COPY_SERVICE,
    AUDIT_READ_SERVICE,
    AuditBatch,
    AuditEntry,
    AuditQuery,
    AuditReport,
)
from api.types.objects import Node
from base.clock import timestamp
from base.ids import hex_id
from base.supervise import OnFailure, TaskOwner
from daemon.features.audit import targets
from daemon.features.audit.copies import BATCH, Copies
from daemon.features.audit.store import DIRECTORY, AuditStore, select_newest
from daemon.features.nodeservice import Nodes, NodeService, ask_all, run_with_timeout
from worker.engine.containers.engine import Containers

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from worker.peers.stream import PeerStream

READ_S: Final = 20.0
"""A node searches all its files."""
CLOSE_S: Final = 1.0
LOCAL_KINDS: Final = ("builder.", "container.", "daemon.", "exec.", "image.", "plugin.", "registry.")
"""Actions that concern one node. Other managers get no copy, unless the request was forwarded."""


class AuditLog:
    """One per daemon. Satisfies `api.server.access.audit.AuditBackend`."""

    def __init__(self, data_root: Path, containers: Containers) -> None:
        self._containers = containers
        self._store = AuditStore(data_root / DIRECTORY, _make_loss_entry)
        self._copies = Copies()
        self._service = NodeService("use the audit log")
        self._owner = TaskOwner("audit")
        self.problems = self._store.problems

    def start(self) -> None:
        self._owner.supervise(self._store.run, name="write", on_failure=OnFailure.RESTART)
        self._owner.supervise(lambda: self._copies.run(self._service.nodes), name="copy", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        """After the API, and before the swarm."""
        await self._owner.close()
        await self._store.flush()
        with suppress(ShoalError):
            await run_with_timeout(CLOSE_S, self._copies.send(self._service.nodes()))

    def find(self, kind: str, ref: str) -> Target:
        target = targets.find_in_engine(self._containers, kind, ref)
        if target is None and (nodes := self._service.nodes()) is not None:
            target = targets.find_in_swarm(nodes.view, kind, ref)
        return target or Target(ref)

    def record(self, entry: AuditEntry, node_id: str = "") -> None:
        _stamp_entry(entry)
        if entry.result == "denied":
            self._store.add("denied", entry)
            return
        self._store.add("changes", entry)
        if not node_id and entry.action.startswith(LOCAL_KINDS):
            return
        nodes = self._service.nodes()
        if nodes is None:
            return
        keepers = self._service.manager_ids()
        if node_id != nodes.own_id and (node := nodes.view.get(Node, node_id)) is not None:
            entry.forwarded_to = node.shown_name
            keepers.add(node_id)
        self._copies.add(keepers - {nodes.own_id}, entry)

    async def serve(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""

        async def handle_read(stream: PeerStream) -> None:
            entries = await self._store.read(await stream.receive(AuditQuery))
            for at in range(0, len(entries), BATCH):
                await stream.send(AuditBatch(entries=entries[at : at + BATCH]))
            await stream.send(AuditBatch(last=True))

        async def handle_copy(stream: PeerStream) -> None:
            for entry in (await stream.receive(AuditBatch)).entries:
                self._store.add("copies", entry)
            await stream.send(AuditBatch())

        await self._service.serve(member, {AUDIT_READ_SERVICE: handle_read, AUDIT_COPY_SERVICE: handle_copy})

    async def read(self, query: AuditQuery) -> AuditReport:
        """On a manager, from all nodes. Needs no leader. Raises Internal."""
        nodes = self._service.nodes()
        report = AuditReport(entries=await self._store.read(query), swarm=nodes is not None, missing=[])

        async def merge_from(nodes: Nodes, node: Node) -> None:
            """As each node responds, so that the entries of all nodes are never in memory together."""
            entries = await _read_node(nodes, node, query)
            # An entry that this node has is not replaced by another node's version.
            report.entries = select_newest(chain(entries, report.entries), query.tail + 1)

        if nodes is not None:
            report.missing = (await ask_all(nodes.others(), partial(merge_from, nodes), READ_S)).missing_nodes()
        report.more = len(report.entries) > query.tail
        report.entries = report.entries[-query.tail :]
        return report


async def _read_node(nodes: Nodes, node: Node, query: AuditQuery) -> list[AuditEntry]:
    entries: list[AuditEntry] = []
    async with nodes.connect(node, AUDIT_READ_SERVICE) as stream:
        await stream.send(query)
        while len(entries) <= query.tail + 1:
            batch = await stream.receive(AuditBatch)
            if batch.last:
                break
            entries += batch.entries
    return entries


def _stamp_entry(entry: AuditEntry) -> AuditEntry:
    entry.id, entry.time, entry.node = hex_id()[:16], timestamp(time.time_ns()), socket.gethostname()
    return entry


def _make_loss_entry(count: int) -> AuditEntry:
    summary = [f"{count} entries were dropped, because the log could not be written"]
    return _stamp_entry(AuditEntry(id="", time="", node="", action="audit.drop", summary=summary, result="failed"))
