"""Raft membership and the matching node records: joining, leaving, promotion and demotion.

Runs on the leader. Invariant: a Raft id belongs to a single node for ever. A node without its log gets a new id, since
its old self may have voted.
"""

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import msgspec

from api import errors
from api.rpc.codes import NodeRemoved, NotLeader
from api.types.dispatch import RaftJoinResponse, RaftPeer
from api.types.objects import Certificate, ManagerStatus, Node
from api.types.swarm import NodeSpec
from manager import operations as ops
from manager.cluster.roles import role_now
from manager.controlapi.featurelevel import check_joiner
from manager.spec.releases import refuse_outdated_node
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from raft.errors import LeadershipLost
from raft.node import RaftNode

log = logging.getLogger(__name__)

SETTLED_S = 10.0
KEEP_S = 1.0
ABANDONED_S = 60.0
"""Longer than a manager waits for the leader before it gives up its join."""
TURNS, TURN_S = 100, 0.1


def new_raft_id() -> int:
    """63 random bits, never 0."""
    return secrets.randbits(63) or 1


class Membership:
    """Satisfies `manager.controlapi.mutations.RaftMembers`."""

    def __init__(
        self, store: Store, raft: RaftNode, responds_elsewhere: Callable[[int, str], bool] = lambda raft_id, addr: False
    ) -> None:
        """`responds_elsewhere`: whether a member still answers at its recorded address, if that is not `addr`."""
        self._responds_elsewhere = responds_elsewhere
        self._store = store
        self._raft = raft
        self._changing = asyncio.Lock()
        """Held between the removal of a rejoining node's old Raft id and the record of its new id: the node would be
        taken for a former manager."""
        self._unheard_since: dict[str, float] = {}
        """By node, for the managers that have asked to join, and were never reached."""

    def handlers(self) -> ops.Handlers:
        return {
            ops.RegisterNode: self.register_node,
            ops.JoinMember: self.join,
            ops.LeaveMember: self.leave,
            ops.MoveMember: self.change_address,
            ops.GetMembers: self.members,
        }

    async def run(self) -> None:
        """Until cancelled: gives learners their vote after they have caught up, takes demoted nodes out of the
        managers, and other nodes than managers out of Raft."""
        async with self._store.watch(("nodes",)) as watch:
            while True:
                await self._reconcile_members()
                await watch.next(SETTLED_S if self._is_settled() else KEEP_S)

    def _is_settled(self) -> bool:
        """Whether the managers are exactly Raft's members, and all of them vote."""
        members = self._raft.status().members
        nodes = self._store.view().all(Node)
        roles = {node.manager_status.raft_id: node.spec.role for node in nodes if node.manager_status is not None}
        has_learner = any(member.learner for member in members.values())
        return roles == dict.fromkeys(members, "manager") and not has_learner and not self._changing.locked()

    async def _reconcile_members(self) -> None:
        await self._try_step("clean-up", self._demote_removed_members())
        for node in self._store.view().all(Node):
            if node.manager_status is not None and node.spec.role == "worker":
                await self._try_step("demotion", self._demote_manager(node, node.manager_status))
        await self._try_step("clean-up", self._remove_abandoned_joins())
        named = {node.manager_status.raft_id for node in self._store.view().all(Node) if node.manager_status}
        for raft_id, member in self._raft.status().members.items():
            if raft_id not in named:
                await self._try_step("removal", self.remove(raft_id))
            elif member.learner and member.recent_active:
                await self._try_step("promotion", self._promote_learner(raft_id))

    async def _remove_abandoned_joins(self) -> None:
        """A host that the leader cannot reach gives up its join, and forgets its identity. Its entry would stay for
        ever. Such a node has never described itself, run a task or had a vote."""
        members, now = self._raft.status().members, self._store.clock.monotonic()
        unheard = set()
        for node in self._store.view().all(Node):
            member = members.get(node.manager_status.raft_id) if node.manager_status is not None else None
            if node.description is None and member is not None and member.learner and not member.recent_active:
                unheard.add(node.id)
        self._unheard_since = {node_id: self._unheard_since.get(node_id, now) for node_id in unheard}
        for node_id, since in self._unheard_since.items():
            if now - since > ABANDONED_S:
                # Its Raft member then has no node, so the next step removes it.
                await self._store.update(Component.MANAGER, partial(_remove_node, node_id))
                log.warning("removed a manager that never completed its join node=%s", node_id)

    async def _promote_learner(self, raft_id: int) -> None:
        """Give a learner its vote. The wait ends with the next look, because the learner may have died, and the others
        wait meanwhile. Raises Unavailable."""
        try:
            async with asyncio.timeout(KEEP_S):
                await self._raft.promote(raft_id)
        except TimeoutError:
            raise errors.Unavailable(f"raft member {raft_id:x} has not caught up yet") from None

    async def _try_step(self, what: str, step: Awaitable[None]) -> None:
        """A failed step is tried again at the next look; only lost leadership ends the loop."""
        try:
            await step
        except errors.ShoalError as error:
            if not self._raft.status().is_leader:
                raise
            log.info("%s waits reason=%s", what, error)

    # --- for the control API ------------------------------------------------------------------------------------

    def is_safe_to_remove(self, raft_id: int) -> bool:
        """Whether the remaining voters have a majority of reachable members."""
        members = self._raft.status().members
        rest = [member for other, member in members.items() if other != raft_id and not member.learner]
        return sum(member.recent_active for member in rest) > len(rest) // 2

    async def remove(self, raft_id: int) -> None:
        """Take a member out of Raft; a former member is fine."""
        with suppress(errors.NotFound):
            await self._retry_membership_change(lambda: self._raft.remove(raft_id))

    # --- operations ---------------------------------------------------------------------------------------------

    async def register_node(self, operation: ops.RegisterNode) -> None:
        """The node exists from its first certificate on.

        Raises Unavailable for a certificate with a role the node may not have now: the issuing manager has not heard of
        the change yet (a former Raft member never will), and the node has to ask another manager.
        """
        certificate = Certificate(role=operation.role, certificate_pem=operation.certificate_pem, state="issued")

        def change(batch: Batch) -> None:
            node = batch.view.get(Node, operation.node_id)
            if node is None:
                cluster = batch.view.cluster()
                if cluster is not None and operation.node_id in cluster.removed_nodes:
                    raise NodeRemoved(operation.node_id)
                spec = NodeSpec(role=operation.role, availability=operation.availability or "active")
                node = Node(id=operation.node_id, spec=spec)
            elif operation.role != role_now(node):
                raise errors.Unavailable(f"node {node.id} now has the role {role_now(node)}, not {operation.role}")
            batch.put(msgspec.structs.replace(node, role=operation.role, certificate=certificate))

        await self._store.update(Component.MANAGER, change)

    async def join(self, operation: ops.JoinMember) -> RaftJoinResponse:
        """Add the node as a learner; `run` promotes it after it has the log."""
        node = self._store.view().get(Node, operation.node_id)
        if node is None:
            raise errors.Forbidden(f"node {operation.node_id} is not part of the swarm")
        if node.spec.role != "manager":
            raise errors.Forbidden(f"node {operation.node_id} does not have the role manager")
        refuse_outdated_node(node, operation.level)
        check_joiner(self._store.view(), operation.level)
        raft_id = new_raft_id()
        async with self._changing:
            rejoined_at = 0
            if node.manager_status is not None and node.manager_status.raft_id:
                self._refuse_clone(node.id, node.manager_status, operation.addr)
                before = self._raft.status().members.get(node.manager_status.raft_id)
                voted = before is not None and not before.learner
                rejoined_at = self._store.clock.now_ns() if voted else node.manager_status.rejoined_at
                await self.remove(node.manager_status.raft_id)
            status = ManagerStatus(
                raft_id=raft_id, addr=operation.addr, rejoined_at=rejoined_at, joined_level=operation.level
            )
            await self._set_manager_status(operation.node_id, status)
            await self._retry_membership_change(lambda: self._raft.add_learner(raft_id, operation.addr))
        log.info("manager joins node=%s raft_id=%x addr=%s", operation.node_id, raft_id, operation.addr)
        return RaftJoinResponse(raft_id=raft_id, peers=self._list_peers())

    async def leave(self, operation: ops.LeaveMember) -> None:
        """Take a leaving manager out. The leader hands over first: NotLeader sends the caller to the next leader."""
        node = self._store.view().get(Node, operation.node_id)
        if node is None or node.manager_status is None:
            return
        raft_id = node.manager_status.raft_id
        if not self.is_safe_to_remove(raft_id):
            raise errors.Conflict("can't remove member from the raft: this would result in a loss of quorum")
        if raft_id == self._raft.raft_id:
            await self._raft.transfer_leadership()
            raise NotLeader
        await self.remove(raft_id)
        await self._set_manager_status(node.id, None)

    async def change_address(self, operation: ops.MoveMember) -> None:
        """Raft first: Raft has to reach the member."""
        node = self._store.view().get(Node, operation.node_id)
        if node is None or node.manager_status is None:
            raise errors.NotFound(f"node {operation.node_id} is not a manager")
        status = node.manager_status
        self._refuse_clone(node.id, status, operation.addr)
        member = self._raft.status().members.get(status.raft_id)
        if member is not None and member.addr != operation.addr:
            await self._retry_membership_change(lambda: self._raft.update_addr(status.raft_id, operation.addr))
        await self._set_manager_status(node.id, msgspec.structs.replace(status, addr=operation.addr))
        log.info("manager moved node=%s addr=%s", node.id, operation.addr)

    async def members(self, operation: ops.GetMembers) -> ops.Members:
        return {
            str(raft_id): ops.MemberState(
                leader=member.is_leader, reachable=member.recent_active, votes=not member.learner
            )
            for raft_id, member in self._raft.status().members.items()
        }

    # --- steps --------------------------------------------------------------------------------------------------

    def _refuse_clone(self, node_id: str, status: ManagerStatus, addr: str) -> None:
        if self._responds_elsewhere(status.raft_id, addr):
            raise errors.Unavailable(
                f"manager {node_id} still responds at {status.addr}, so it has not moved to {addr}"
            )

    async def _retry_membership_change(self, change: Callable[[], Awaitable[None]]) -> None:
        """Try a change until its turn: Raft makes a single change at a time, and each takes a round trip."""
        for _ in range(TURNS):
            try:
                await change()
                return
            except NotLeader, LeadershipLost:
                raise
            except errors.Unavailable as error:
                log.info("manager membership change delayed reason=%s", error)
            await asyncio.sleep(TURN_S)
        await change()

    async def _demote_manager(self, node: Node, status: ManagerStatus) -> None:
        """Raft first: only then is the node notified, and stops (manager/cluster/roles.py)."""
        if not self.is_safe_to_remove(status.raft_id):
            return
        if status.raft_id == self._raft.raft_id:
            await self._raft.transfer_leadership()
            return
        await self.remove(status.raft_id)
        await self._set_manager_status(node.id, None)
        log.info("manager demoted node=%s", node.id)

    async def _demote_removed_members(self) -> None:
        """Make workers of nodes with a removed Raft id, also after an interruption half-way. After
        `--force-new-cluster` these are all managers but one. They may be promoted again."""
        async with self._changing:
            former = self._raft.status().former

            def change(batch: Batch) -> None:
                for node in batch.view.all(Node):
                    if node.manager_status is not None and node.manager_status.raft_id in former:
                        spec = msgspec.structs.replace(node.spec, role="worker")
                        batch.put(msgspec.structs.replace(node, manager_status=None, spec=spec))

            await self._store.update(Component.MANAGER, change)

    async def _set_manager_status(self, node_id: str, status: ManagerStatus | None) -> None:
        def change(batch: Batch) -> None:
            node = batch.view.get(Node, node_id)
            if node is not None and node.manager_status != status:
                batch.put(msgspec.structs.replace(node, manager_status=status))

        await self._store.update(Component.MANAGER, change)

    def _list_peers(self) -> list[RaftPeer]:
        nodes = {node.manager_status.raft_id: node.id for node in self._store.view().all(Node) if node.manager_status}
        return [
            RaftPeer(raft_id=raft_id, node_id=nodes.get(raft_id, ""), addr=member.addr)
            for raft_id, member in self._raft.status().members.items()
        ]


def _remove_node(node_id: str, batch: Batch) -> None:
    node, cluster = batch.view.get(Node, node_id), batch.view.cluster()
    if node is not None and node.description is None and cluster is not None:
        batch.put(msgspec.structs.replace(cluster, removed_nodes=[*cluster.removed_nodes, node.id]))
        batch.delete(node)
