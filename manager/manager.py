"""The life of a manager, and what the rest of the daemon may ask it. `parts.py` has what it consists of.

Life: `Manager(...)`, then `run(ready)` until cancelled; `control` is the API for the HTTP server. All promises to
callers are in Raft: a manager killed at any point comes back with everything it had agreed to.
"""

import asyncio
import logging
import random
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import msgspec

from api import errors
from api.rpc.methods import Method
from api.rpc.server import Handler
from api.types.objects import Cluster, Node
from api.types.overview import Problem
from api.types.usage import NodeUsage
from base.clock import Clock
from base.supervise import OnFailure, run_alongside, run_supervised, to_its_end
from ca.authorities import Authorities
from ca.autolock import KeySealer
from ca.identity import Identity
from ca.tls import ServerTls, open_channel
from manager import operations as ops
from manager import releasegate
from manager.access.api import AccessApi
from manager.alerts.api import AlertsApi
from manager.alerts.loop import Notifier, QuorumMailboxes
from manager.cluster import joining
from manager.cluster.bootstrap import Bootstrap, own_identity
from manager.cluster.logfiles import LOG_FILE
from manager.cluster.membership import new_raft_id
from manager.cluster.raftconfig import DEFAULT, raft_settings
from manager.cluster.raftkeys import RaftKeys, raft_keys
from manager.cluster.roles import role_now
from manager.controlapi.control import Control
from manager.convergence import Convergence
from manager.dispatcher.dispatcher import Dispatcher
from manager.leadership import Leadership, Loops
from manager.migrations.store import migrate
from manager.orchestrator.rebalancer import Preview, preview_moves
from manager.parts import Parts
from manager.problems.nodehealth import NodeHealth
from manager.problems.problemlist import ProblemList
from manager.server import Server, speaks_for
from manager.site import rehearsal
from manager.stacks.api import StackApi
from manager.stacks.values.api import ValuesApi
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from raft.errors import LogRolledBack
from raft.node import RaftConfig, RaftNode
from raft.storage.highwater import mark_as_rolled_back
from raft.storage.sqlite import SqliteStorage
from raft.transport.grpc import GrpcTransport

log = logging.getLogger(__name__)

REMOVED_DELAY_S = 0.5
"""Lets a removed manager send its last messages."""
VOTE_S, VOTE_POLL_S = 5.0, 0.05
"""After catching up, a member gets its vote at the leader's next look, a second later at most."""


class ManagerConfig(msgspec.Struct, frozen=True):
    """The place of a manager's log, and the manager's addresses. Addresses are `host:port`."""

    state_dir: Path
    listen_addr: str
    advertise_addr: str
    raft: RaftConfig = DEFAULT


class Manager:
    """Lives as long as this node is a manager."""

    def __init__(
        self,
        config: ManagerConfig,
        identity: Identity,
        clock: Clock,
        *,
        founding: Bootstrap | None = None,
        join_addrs: tuple[str, ...] = (),
        sealer: KeySealer | None = None,
        local_usage: Callable[[], NodeUsage | None] = lambda: None,
    ) -> None:
        """
        Args:
            sealer: seals the keys of the log, if the swarm has autolock.
            local_usage: this node's report of its proxy and its probes, for times without a leader.
            founding: the swarm to found, without a log.
            join_addrs: managers to ask for membership, without a log and without a swarm to found.
        """
        self._config = config
        self._identity = identity
        self._clock = clock
        self._founding = founding
        self._join_addrs = join_addrs
        self._sealer = sealer
        self._local_usage = local_usage
        self._tls = ServerTls(identity, Authorities.root_only(identity.cluster_id, identity.root_pem), clock)
        self.store = Store(clock)
        self.repository_read = asyncio.Event()
        """See `rehearsal.gate_loops`."""
        self._transport = GrpcTransport(
            channel_factory=self._open_channel, own_addr=config.advertise_addr, allow=partial(speaks_for, self.store)
        )
        self._keys: RaftKeys | None = None
        self._parts: Parts | None = None

    @property
    def control(self) -> Control:
        """The control API. Raises Unavailable until `run` has come so far."""
        return self._running_parts().control

    @property
    def stacks(self) -> StackApi:
        """Raises Unavailable until `run` has come so far."""
        return StackApi(self.store, self._running_parts().link)

    @property
    def values(self) -> ValuesApi:
        """Raises Unavailable until `run` has come so far."""
        return ValuesApi(self.store, self._running_parts().link)

    @property
    def access(self) -> AccessApi:
        """Raises Unavailable until `run` has come so far."""
        return AccessApi(self.store, self._running_parts().link)

    @property
    def alerts(self) -> AlertsApi:
        """Raises Unavailable until `run` has come so far."""
        parts, has_leader = self._running_parts(), bool(self.raft.status().leader_id)
        return AlertsApi(self.store, parts.link, self._identity.node_id, has_leader, parts.quorum_mailboxes)

    @property
    def raft(self) -> RaftNode:
        """Raises Unavailable until `run` has come so far."""
        return self._running_parts().raft

    @property
    def dispatcher(self) -> Dispatcher:
        """Raises Unavailable until `run` has come so far."""
        return self._running_parts().dispatcher

    @property
    def node_health(self) -> NodeHealth:
        """Raises Unavailable until `run` has come so far."""
        return self._running_parts().node_health

    @property
    def problem_list(self) -> ProblemList:
        """Raises Unavailable until `run` has come so far."""
        return self._running_parts().problem_list

    @property
    def quorum_mailboxes(self) -> QuorumMailboxes:
        """Raises Unavailable until `run` has come so far."""
        return self._running_parts().quorum_mailboxes

    async def execute(self, operation: ops.Operation) -> Any:
        """Run an operation on the leader. Raises its error, or Unavailable."""
        return await self._running_parts().link.execute(operation)

    async def current_view(self) -> View:
        """The store with everything that was acknowledged before the call. Raises Unavailable."""
        return await self._running_parts().current_view()

    def problems(self) -> list[Problem]:
        """On the leader: all that is wrong now. Raises Unavailable until `run` has come so far."""
        parts = self._running_parts()
        return parts.problem_list.problems(parts.usages())

    def counts(self) -> tuple[int, int]:
        """(nodes, managers) as known here, for `docker info`; no barrier."""
        nodes = self.store.view().all(Node)
        return len(nodes), sum(node.manager_status is not None for node in nodes)

    def managers(self) -> list[tuple[str, str]]:
        """(node id, address) of the managers as known here."""
        return [
            (node.id, node.manager_status.addr)
            for node in self.store.view().all(Node)
            if node.manager_status is not None
        ]

    def holds_membership(self) -> bool:
        """Whether this node is to stay a manager by its own log, and has, or may soon have, a quorum behind that."""
        if self._parts is None:
            return False
        status, node = self._parts.raft.status(), self.store.view().get(Node, self._identity.node_id)
        demoted = node is not None and node.spec.role == "worker"
        # A new member that the leader has never reached has an empty log, which cannot tell it of its demotion.
        is_member = status.raft_id in status.members
        return is_member and status.expects_quorum and not status.removed and not demoted

    def is_outsider(self, addr: str) -> bool:
        """Whether this swarm began with `--force-new-cluster`, has a leader, and has no manager at `addr`."""
        if self._parts is None or addr == self._config.advertise_addr:
            return False
        status = self._parts.raft.status()
        return (
            status.forced and bool(status.leader_id) and all(member.addr != addr for member in status.members.values())
        )

    def rival_addr(self) -> str:
        """As `Parts.rival_addr`; "" while the manager starts or stops."""
        return self._parts.rival_addr() if self._parts is not None else ""

    async def wait_until_settled(self) -> None:
        """Wait (not for long) until this node's own record has come to rest, and Raft counts on its vote."""
        await Convergence(self.store).node(self._identity.node_id)
        with suppress(TimeoutError):
            async with asyncio.timeout(VOTE_S):
                while (member := self.raft.status().members.get(self.raft.raft_id)) is None or member.learner:
                    await asyncio.sleep(VOTE_POLL_S)

    def rebalance_preview(self) -> tuple[list[Preview], dict[str, str]]:
        """The moves that would even out the services, and host names by node id; from this manager's own state, without
        a barrier."""
        view = self.store.view()
        names = {node.id: node.description.hostname if node.description else "" for node in view.all(Node)}
        return preview_moves(view, self._clock.now_ns()), names

    def set_identity(self, identity: Identity) -> None:
        """The node's certificate was renewed."""
        self._identity = identity
        self._tls.update(identity=identity)
        if self._parts is not None:
            self._parts.link.on_certificate_renewed()

    def rotate_log_key(self) -> None:
        """With each new certificate, unless the key is young. Blocks."""
        if self._keys is not None and self._keys.rotate_if_old():
            log.info("rotated the raft log's encryption key")

    def reseal(self) -> None:
        """The lock on this manager's files has changed. Blocks."""
        if self._keys is not None:
            self._keys.reseal()

    def renew_own(self) -> Identity:
        """A certificate from the root key in this manager's own log. Once all managers' certificates have expired, no
        connection between them is possible, and none of them can be asked.

        Raises Unavailable while the log has no key, Forbidden if this node is no manager by the log.
        """
        cluster, node = self.store.view().cluster(), self.store.view().get(Node, self._identity.node_id)
        if cluster is None or not cluster.root_ca.key_pem:
            raise errors.Unavailable("this manager holds no signing key")
        if node is None or role_now(node) != "manager":
            raise errors.Forbidden("this node is no longer a manager")
        return own_identity(cluster, node.id, self._clock.now_ns())

    async def run(self, ready: asyncio.Event) -> None:
        """Serve until cancelled. Sets `ready` once the control API answers.

        Returns after the removal of this member from Raft (demoted, or it left).
        Raises: Unavailable for a taken port, or if no manager lets this node join; the fault of Raft or its log.
        """
        storage = await asyncio.to_thread(self._open_log)
        new = storage.raft_id() is None
        server = Server(self.store, self._tls)
        try:
            await server.listen(self._config.listen_addr)
            raft_id = storage.raft_id() or (
                new_raft_id()
                if self._founding is not None
                else await joining.ask_to_join(self._config.advertise_addr, self._join_addrs, self._open_channel)
            )
            parts = self._parts = self._build_parts(raft_id, storage)
            server.open(self._handlers(parts))
            await self._run_components(parts, ready, new)
        except LogRolledBack:
            mark_as_rolled_back(storage.path)
            raise
        finally:
            await server.stop()
            if self._parts is not None:
                await self._parts.link.close()
            else:
                await to_its_end(asyncio.to_thread(storage.close))  # SQLite syncs its checkpoint
            self._parts = None

    def _open_log(self) -> SqliteStorage:
        path = self._config.state_dir / LOG_FILE
        self._keys = raft_keys(self._config.state_dir, self._clock, self._sealer)
        storage = SqliteStorage(path, self._keys.ring, use_reserve=True)
        storage.reserve_space()
        return storage

    async def resign(self) -> None:
        """Before a planned stop: hand leadership over, if any member can take it."""
        if self._parts is not None and self._parts.raft.status().is_leader:
            try:
                await self._parts.raft.transfer_leadership()
            except errors.ShoalError as error:
                log.info("failed to transfer leadership reason=%s", error)

    async def leave(self) -> None:
        """Take this manager out of Raft, so the others don't wait for it. Raises Conflict, Unavailable."""
        await self._running_parts().link.execute(ops.LeaveMember(node_id=self._identity.node_id))

    # --- composition --------------------------------------------------------------------------------------------

    def _build_parts(self, raft_id: int, storage: SqliteStorage) -> Parts:
        raft = RaftNode(
            raft_id=raft_id,
            storage=storage,
            transport=self._transport,
            machine=self.store,
            rng=random.Random(secrets.randbits(128)),
            config=self._config.raft,
            found_at=self._config.advertise_addr if self._founding is not None else "",
        )
        self.store.bind(raft)
        return Parts(
            self.store,
            raft,
            self._transport,
            node_id=self._identity.node_id,
            advertise_addr=self._config.advertise_addr,
            state_dir=self._config.state_dir,
            channel=self._open_channel,
            local_usage=self._local_usage,
        )

    def _handlers(self, parts: Parts) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        """The benchmark of commits adds a method here."""
        return parts.rpc_handlers()

    async def _run_components(self, parts: Parts, ready: asyncio.Event, new: bool) -> None:
        """Only a failure of Raft ends the manager. Everything else is restarted alone."""
        leader_loops = rehearsal.gate_loops(self.store, parts.leader_loops(), self.repository_read)
        leader_loops = releasegate.gate_loops(self.store, leader_loops)
        leadership = Leadership(parts.raft, lambda: self._initialize_or_migrate_store(parts), leader_loops)
        loops: Loops = {
            "leadership": leadership.run,
            "cluster": lambda: self._follow_cluster(parts.raft),
            "address": lambda: joining.report_address(
                self.store,
                parts.raft,
                parts.link,
                self._identity.node_id,
                self._config.advertise_addr,
                self._join_addrs,
            ),
            "node-health": partial(parts.node_health.run, parts.raft.are_all_active),
            "problems": parts.problem_list.run,
            "quorum-alerts": Notifier(
                self.store, self._identity.node_id, parts.problem_list, parts.quorum_mailboxes
            ).run,
            "overview": parts.overview_watch.run,
            "ready": lambda: self._say_when_ready(ready, new),
        }
        started = asyncio.Event()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(parts.raft.run(started), name="manager/raft")
                await started.wait()
                if self._keys is not None:
                    await asyncio.to_thread(self._keys.prune)
                for name, run in rehearsal.gate_loops(self.store, loops, self.repository_read).items():
                    group.create_task(run_supervised(run, name=f"manager/{name}", on_failure=OnFailure.RESTART))
                removal = partial(_wait_until_removed, parts.raft, self.store, self._identity.node_id)
                await run_supervised(removal, name="manager/removal", on_failure=OnFailure.RESTART)
                raise _Removed
        except BaseExceptionGroup as group_error:
            if all(isinstance(error, _Removed) for error in group_error.exceptions):
                log.info("this manager was removed from the swarm's managers")
                return
            raise next(error for error in group_error.exceptions if not isinstance(error, _Removed)) from group_error

    async def _initialize_or_migrate_store(self, parts: Parts) -> None:
        """A new leader's first act: migrate the store, or write the first objects of a new swarm."""
        await migrate(self.store)
        parts.migrated.set()
        if self._founding is None or self.store.view().cluster() is not None:
            return
        cluster, node = self._founding.cluster, self._founding.node
        assert node.manager_status is not None
        status = msgspec.structs.replace(node.manager_status, raft_id=parts.raft.raft_id)

        def change(batch: Batch) -> None:
            batch.put(cluster)
            batch.put(msgspec.structs.replace(node, manager_status=status))

        await self.store.update(Component.MANAGER, change)

    async def _say_when_ready(self, ready: asyncio.Event, new: bool) -> None:
        """At once after a restart (the majority may be away); a new member has to know the swarm first."""
        async with self.store.watch(("clusters",)) as watch:
            while new and self.store.view().cluster() is None:
                await watch.next()
        ready.set()

    async def _follow_cluster(self, raft: RaftNode) -> None:
        """Follow the cluster object: trust its root, the join authorities of its tokens and no removed node; take its
        Raft settings."""
        async with self.store.watch(("clusters",)) as watch:
            known: Cluster | None = None
            while True:
                cluster = self.store.view().cluster()
                if cluster is not None and cluster != known:
                    self._tls.update(authorities=Authorities.of(cluster, self._clock.now_ns()))
                    raft.configure(raft_settings(cluster.spec.raft, self._config.raft))
                    known = cluster
                await watch.next()

    # --- small things -------------------------------------------------------------------------------------------

    def _open_channel(self, addr: str) -> grpc.aio.Channel:
        return open_channel(addr, self._identity, self._identity.root_pem)

    def _running_parts(self) -> Parts:
        if self._parts is None:
            raise errors.Unavailable("this manager is starting or stopping")
        return self._parts


class _Removed(Exception):
    """This member is out of Raft."""


async def _wait_until_removed(raft: RaftNode, store: Store, node_id: str) -> None:
    """Ends after Raft's own word, or once the log has taken back this node's Raft id.

    Raft alone is not enough: a member removed while unreachable or slow never hears of its removal from Raft.
    """
    confirmed = False
    async with store.watch(("nodes",)) as watch, run_alongside(raft.wait_until_removed()) as removal:
        removal.add_done_callback(lambda _: watch.wake())
        while not raft.status().removed:
            node = store.view().get(Node, node_id)
            named = node is not None and node.manager_status is not None and node.manager_status.raft_id == raft.raft_id
            if confirmed and not named:
                break
            confirmed = confirmed or named
            await watch.next()
            await asyncio.sleep(REMOVED_DELAY_S)
