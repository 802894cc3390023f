"""Ends the execs of a revoked certificate on all nodes.

Every manager tells every node, and repeats that until the node has confirmed it. So neither a change of leader nor a
node that is out of reach for a while leaves a process running.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from api.errors import ShoalError
from api.types.access import REVOCATIONS_SERVICE, ApiClient, Revocations
from api.types.objects import Node
from base.supervise import run_alongside
from daemon.features.nodeservice import NodeService, ask_all

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember
    from manager.store.store import Store
    from worker.engine.containers.lifecycle.execs import Execs
    from worker.peers.stream import PeerStream

RETRY_S: Final = 5.0


class SwarmRevocations:
    """One per daemon."""

    def __init__(self, execs: Execs) -> None:
        self._execs = execs
        self._service = NodeService("end execs")
        self._untold: dict[str, set[str]] = {}
        """By node: the fingerprints that it has yet to confirm."""

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        changed = asyncio.Event()
        member.manager_watchers.add(changed)
        try:
            async with run_alongside(self._service.serve(member, {REVOCATIONS_SERVICE: self._handle})):
                while True:
                    async with asyncio.TaskGroup() as group:
                        following = group.create_task(self._follow_clients(member))
                        await changed.wait()
                        changed.clear()
                        following.cancel()
        finally:
            member.manager_watchers.discard(changed)

    async def _handle(self, stream: PeerStream) -> None:
        revocations = await stream.receive(Revocations)
        await self._execs.revoke(revocations.fingerprints)
        await stream.send(revocations)

    async def _follow_clients(self, member: SwarmMember) -> None:
        if member.manager is not None:
            with suppress(ShoalError):  # the manager has stopped, and the next one is followed again
                await self._follow_store(member.manager.store)

    async def _follow_store(self, store: Store) -> None:
        known: set[str] = set()
        async with store.watch(["api_clients"]) as watch:
            while True:
                valid = {client.fingerprint for client in store.view().all(ApiClient)}
                if revoked := known - valid:
                    for node in store.view().all(Node):
                        self._untold.setdefault(node.id, set()).update(revoked)
                known = valid
                if self._untold:
                    await self._tell_nodes()
                with suppress(TimeoutError):
                    await asyncio.wait_for(watch.next(), RETRY_S if self._untold else None)

    async def _tell_nodes(self) -> None:
        nodes = self._service.nodes()
        if nodes is None:
            return

        async def tell(node: Node) -> None:
            revocations = Revocations(fingerprints=sorted(self._untold[node.id]))
            if node.id == nodes.own_id:
                await self._execs.revoke(revocations.fingerprints)
                return
            async with nodes.connect(node, REVOCATIONS_SERVICE) as stream:
                await stream.send(revocations)
                await stream.receive(Revocations)

        responses = await ask_all([node for node in nodes.view.all(Node) if node.id in self._untold], tell)
        self._untold = {node.id: self._untold[node.id] for node, _ in responses.failures}
