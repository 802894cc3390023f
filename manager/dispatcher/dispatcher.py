"""The dispatcher's shell: the RPC handlers for agents, and the loop that marks silent nodes down.

Only the leader serves: elsewhere every call fails Unavailable and names the leader, so agents move on.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from typing import Any

import msgspec

from api import errors
from api.rpc.codes import NodeRemoved
from api.rpc.methods import Method
from api.rpc.server import Handler, Peer, host_of
from api.rpc.swarm_methods import (
    DISPATCHER_ASSIGNMENTS,
    DISPATCHER_HEARTBEAT,
    DISPATCHER_SESSION,
    DISPATCHER_UPDATE_STATUS,
    NODES,
)
from api.types.dispatch import (
    AssignmentsMessage,
    AssignmentsRequest,
    HeartbeatRequest,
    HeartbeatResponse,
    ManagerPeer,
    SessionMessage,
    SessionRequest,
    UpdateTaskStatusRequest,
    UpdateTaskStatusResponse,
)
from api.types.objects import Node, NodeDescription, NodeState, NodeStatus, TaskState
from api.types.usage import TaskUsage
from api.types.volumeorders import VolumeOrders
from base import taskhealth
from base.clock import NS
from base.supervise import OnFailure, run_supervised
from ca.rotation import trusted_roots_pem
from manager.cluster.roles import role_now
from manager.dispatcher import absences, localrestarts
from manager.dispatcher.assignmentset import AssignmentSet
from manager.dispatcher.chunks import split_message
from manager.dispatcher.clones import Clones
from manager.dispatcher.draining import Draining
from manager.dispatcher.liveness import DEFAULT_PERIOD_NS, Liveness
from manager.dispatcher.logs import LogBroker
from manager.dispatcher.metrics import Metrics
from manager.dispatcher.networks import NetworkState
from manager.dispatcher.nodeaddresses import NodeAddresses
from manager.dispatcher.sessions import Session, Sessions
from manager.dispatcher.statuses import StatusWriter
from manager.dispatcher.tunnelrequests import TunnelRequests
from manager.dispatcher.wakeups import Wakeups
from manager.operations import Usages
from manager.spec.releases import may_renew_unasked, refuse_outdated_node
from manager.store.memory import Change
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.store.watch import Changes, Watch
from manager.wireguard import plans as wireguard

log = logging.getLogger(__name__)

CHECK_S = 0.5
"""How often heartbeats are judged."""


NETWORK_TABLES = frozenset(
    {
        "wireguard",
        "tasks",
        "services",
        "networks",
        "nodes",
        "guests",
        "http_config",
        "http_certificates",
        "secrets",
        "configs",
    }
)
"""The sources of a node's networks."""
SWARM_TABLES = frozenset({"nodes", "clusters"})
"""The sources of all nodes' knowledge about the swarm."""


class Dispatcher:
    """Lives as long as its manager; `run` lasts for a term as leader."""

    def __init__(
        self,
        store: Store,
        not_leader: Callable[[], errors.Unavailable],
        rival_addr: Callable[[], str] = str,
        previous_leader: Callable[[], tuple[int, float] | None] = lambda: None,
        confirm_quorum: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        """
        Args:
            rival_addr: the leader of the old swarm, if this swarm was forced beside it.
            previous_leader: see `RaftNode.previous_leader`.
            confirm_quorum: raises Unavailable unless this manager still leads.
        """
        self._confirm_quorum = confirm_quorum
        self.volume_orders: Callable[[str], VolumeOrders | None] = lambda node_id: None
        self._previous_leader = previous_leader
        self._rival_addr = rival_addr
        self._store = store
        self._not_leader = not_leader
        self.metrics = Metrics()
        self._sessions = Sessions()
        self._clones = Clones()
        self._liveness = Liveness()
        self._statuses = StatusWriter(store, self.metrics.delays)
        self._node_addresses = NodeAddresses()
        self._draining = Draining(store.clock.monotonic())
        self._network_state = NetworkState()
        self._changes: Watch | None = None
        self._streams = Wakeups()
        self._notified = Wakeups()
        self._facts = SessionMessage(session_id="")
        """The common part of all nodes' session messages."""
        self._serving = False
        self._measured: frozenset[str] = frozenset()
        self.logs = LogBroker(store, self._sessions, self._notified.wake, self._require_leader)
        self.tunnel_requests = TunnelRequests(self._sessions, self._notified.wake, store.clock.monotonic)

    def handlers(self) -> dict[Method[Any, Any], tuple[frozenset[str], Handler]]:
        """For `api.rpc.server.make_service_handler`."""
        return {
            DISPATCHER_SESSION: (NODES, self.session),
            DISPATCHER_HEARTBEAT: (NODES, self.heartbeat),
            DISPATCHER_UPDATE_STATUS: (NODES, self.update_status),
            DISPATCHER_ASSIGNMENTS: (NODES, self.assignments),
            **self.logs.handlers(),
        }

    async def run(self) -> None:
        """Serve until cancelled; then every session ends, and its node looks for the next leader."""
        self._clones = Clones()
        self._liveness = Liveness()
        self._statuses = StatusWriter(self._store, self.metrics.delays)
        self._draining = Draining(self._store.clock.monotonic())
        self._network_state = NetworkState()
        async with self._store.watch(NETWORK_TABLES | SWARM_TABLES) as changes:
            self._changes = changes
            self._apply_change_batch(Changes((), rescan=True))
            self._continue_timeout_of_previous_leader()
            self._serving = True
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(self._statuses.run(), name="statuses")
                    group.create_task(self._watch_store_changes(changes), name="changes")
                    group.create_task(self._watch_heartbeats(), name="heartbeats")
                    group.create_task(self._watch_removals(), name="removals")
                    retries = run_supervised(self._retry_networks, name="leader/networks", on_failure=OnFailure.RESTART)
                    group.create_task(retries, name="retries")
            finally:
                self._serving = False
                self._changes = None
                self._sessions.end_all(self._not_leader())
                self.logs.end_all(self._not_leader())

    def notify(self, node_ids: Iterable[str]) -> None:
        """The session messages of these nodes may have changed."""
        self._notified.wake(node_ids)

    def sessions(self) -> int:
        """Number of nodes with a session."""
        return len(self._sessions.all())

    def has_confirmed_tasks(self, node_id: str) -> bool:
        """Whether the stored states of the node's tasks are known to be true. After a power loss they are not."""
        return self._sessions.is_confirmed(node_id)

    def nodes_have(self, index: int) -> bool:
        """Whether all ready nodes have applied the networks and routes up to `index`."""
        self._apply_queued_changes()
        ready = (node.id for node in self._store.view().all(Node) if node.status.state is NodeState.READY)
        return self._draining.have_all_applied(index, ready)

    def node_progress(self, node_id: str) -> tuple[int, float]:
        """See `Draining.applied_index`."""
        if not self._serving:
            return 0, 0.0
        self._apply_queued_changes()
        return self._draining.applied_index(node_id, self._store.view().index, self._store.clock.monotonic())

    def clocks(self) -> dict[str, float]:
        """By how many seconds each node's clock is ahead of ours; negative if behind."""
        reported = {session.node_id: session.clock_ahead_s for session in self._sessions.all()}
        return {node_id: ahead_s for node_id, ahead_s in reported.items() if ahead_s is not None}

    def usages(self) -> Usages:
        """The resource usage of connected nodes' hosts."""
        return {session.node_id: session.use for session in self._sessions.all() if session.use is not None}

    def measure(self, service_ids: Collection[str]) -> None:
        """From now on, have nodes report the usage of these services' tasks, and of no others."""
        self._measured = frozenset(service_ids)

    def task_usage(self) -> dict[str, TaskUsage]:
        """By task, for the services of the last `measure`."""
        return {task_id: usage for session in self._sessions.all() for task_id, usage in session.tasks.items()}

    def _services_measured_on(self, node_id: str) -> list[str]:
        """The services to be measured there."""
        if not self._measured:
            return []
        return sorted(self._measured & {task.service_id for task in self._store.view().tasks_on_node(node_id)})

    # --- the calls ----------------------------------------------------------------------------------------------

    async def session(self, request: SessionRequest, peer: Peer) -> AsyncIterator[SessionMessage]:
        """Register a node and keep it informed about the swarm."""
        self._require_leader()
        self._refuse_node_of_rival(peer.node_id)
        if (node := self._store.view().get(Node, peer.node_id)) is not None:
            refuse_outdated_node(
                node, request.description.level
            )  # first: a refused attempt must not count as a heartbeat
        session = self._open(peer, request.session_id)
        try:
            await self._register_node(peer, request.description)
            session.check()
            log.info("session opened node=%s session=%s", session.node_id, session.id)
            last: SessionMessage | None = None
            with self._notified.open(peer.node_id) as signal:
                session.attach(signal)
                while True:
                    self._apply_queued_changes()
                    signal.consume()
                    message = self._session_message(session)
                    if message != last:
                        yield message
                        last = message
                    session.check()
                    await signal.wait()
                    session.check()
        finally:
            session.connected = False
            self.logs.on_session_end(session)
            log.info("session ended node=%s session=%s", session.node_id, session.id)

    async def heartbeat(self, request: HeartbeatRequest, peer: Peer) -> HeartbeatResponse:
        """Answers with the time to the next heartbeat."""
        self._require_leader()
        session, now_ns = self._sessions.require(peer.node_id, request.session_id), self._store.clock.now_ns()
        session.clock_ahead_s = (request.now_ns - now_ns) / NS if request.now_ns else None
        session.use = request.use or session.use
        session.tasks = request.tasks
        session.is_confirmed |= not request.has_unreported_ends
        self._liveness.record_heartbeat(peer.node_id, self._store.clock.monotonic(), self._period_s())
        self._draining.acknowledge(peer.node_id, request.applied_index, self._store.clock.monotonic())
        applied, _ = self.node_progress(peer.node_id)
        node = self._store.view().get(Node, peer.node_id)
        if node is not None and node.status.state is not NodeState.READY:
            await self._set_state(peer.node_id, NodeState.READY, "", node.status.addr)
        elif node is not None and node.stale_addresses and applied >= node.meta.version:
            await self._clear_stale_addresses(node)
        if node is not None and _with_absence(node, request, now_ns) is not node:
            await self._record_absence(peer.node_id, request)
        if session.clone_addr:
            await self._record_clone(peer.node_id, session.clone_addr)
            session.clone_addr = ""
        lease = request.lease or self._renews_unasked(peer.node_id)
        if lease and self._confirm_quorum is not None:
            await self._confirm_quorum()
        return HeartbeatResponse(
            lease=lease,
            period_ns=self._period_ns(),
            now_ns=self._store.clock.now_ns(),
            measure=self._services_measured_on(peer.node_id),
            running=self._tasks_running_on(peer.node_id) if request.compare else None,
            restarts_except=localrestarts.find_excepted_services(self._store.view(), peer.node_id),
            node_addresses=self._node_addresses.find_update(
                self._store.view(), request.use, self._store.clock.monotonic()
            ),
        )

    def _renews_unasked(self, node_id: str) -> bool:
        """A node asks for its lease only after its first assignments, and an outdated one gets none."""
        view = self._store.view()
        node = view.get(Node, node_id)
        return node is not None and node.is_outdated and may_renew_unasked(view.tasks_on_node(node_id))

    def _tasks_running_on(self, node_id: str) -> list[str]:
        return [task.id for task in self._store.view().tasks_on_node(node_id) if task.status.state is TaskState.RUNNING]

    async def update_status(self, request: UpdateTaskStatusRequest, peer: Peer) -> UpdateTaskStatusResponse:
        """Acknowledges when the statuses are durable."""
        self._require_leader()
        self._sessions.require(peer.node_id, request.session_id)
        await self._statuses.report(peer.node_id, request.updates)
        return UpdateTaskStatusResponse()

    async def assignments(self, request: AssignmentsRequest, peer: Peer) -> AsyncIterator[AssignmentsMessage]:
        """First the node's complete assignment, then each change."""
        self._require_leader()
        session = self._sessions.require(peer.node_id, request.session_id)
        with self._streams.open(peer.node_id) as signal:
            session.attach(signal)
            progress = self._draining.open(peer.node_id, signal)
            try:
                # An outdated node could misread its assignments. Without any, it keeps what it runs.
                while (node := self._store.view().get(Node, peer.node_id)) is not None and node.is_outdated:
                    signal.consume()
                    await signal.wait()
                    session.check()
                requests = AssignmentSet(peer.node_id, self._network_state, self._draining, self._store.clock.now_ns)
                self._apply_queued_changes()
                signal.consume()
                view = self._store.view()
                message = requests.complete_message(view, self._store.clock.monotonic())
                progress.looked = progress.sent = view.index
                self.metrics.assignments += 1
                for part in split_message(message):
                    yield part
                while True:
                    await signal.wait(requests.retry_s)
                    session.check()
                    self._apply_queued_changes()
                    if not signal.consume() and requests.retry_s is None:
                        continue
                    view = self._store.view()
                    messages = requests.next(view, self._store.clock.monotonic())
                    if any(message.update_services or message.remove_services for message in messages):
                        progress.sent = view.index
                    if any(message.remove_networks for message in messages):
                        progress.removed = view.index
                    progress.looked = view.index
                    self.metrics.assignments += len(messages)
                    for message in messages:
                        for part in split_message(message):
                            yield part
            finally:
                session.detach(signal)
                self._draining.close(peer.node_id, progress)

    # --- nodes --------------------------------------------------------------------------------------------------

    def _open(self, peer: Peer, previous: str) -> Session:
        """Raises Conflict for a clone of a connected node."""
        node, current = self._store.view().get(Node, peer.node_id), self._sessions.find_connected(peer.node_id)
        addr, now = host_of(peer.address), self._store.clock.monotonic()
        if current is not None:  # a node that has moved is alive while it waits for its old connection to time out
            self._liveness.record_heartbeat(peer.node_id, now, self._period_s())
        clone_addr = self._clones.admit(node, current, addr, previous, now) if node is not None else ""
        session = self._sessions.open(peer.node_id, addr, previous)
        session.clone_addr = clone_addr
        return session

    async def _record_clone(self, node_id: str, addr: str) -> None:
        """An empty address clears the record."""

        def change(batch: Batch) -> None:
            node = batch.view.get(Node, node_id)
            if node is not None and node.clone_addr != addr:
                batch.put(msgspec.structs.replace(node, clone_addr=addr))

        node = self._store.view().get(Node, node_id)
        if node is None or bool(node.clone_addr) == bool(addr):
            return  # of several clones, the first stands for all
        if addr:
            log.warning("node is cloned node=%s addr=%s clone=%s", node_id, node.status.addr, addr)
        await self._store.update(Component.DISPATCHER, change)

    async def _record_absence(self, node_id: str, request: HeartbeatRequest) -> None:
        def change(batch: Batch) -> None:
            if (node := batch.view.get(Node, node_id)) is not None:
                batch.put(_with_absence(node, request, batch.now))

        await self._store.update(Component.DISPATCHER, change)

    async def _clear_stale_addresses(self, node: Node) -> None:
        def change(batch: Batch) -> None:
            if batch.view.get(Node, node.id) == node:
                batch.put(msgspec.structs.replace(node, stale_addresses={}))

        await self._store.update(Component.DISPATCHER, change)

    def _refuse_node_of_rival(self, node_id: str) -> None:
        """A node that is down here works for the old swarm: a session would replace its tasks."""
        node = self._store.view().get(Node, node_id)
        if node is not None and node.status.state is NodeState.DOWN and (rival := self._rival_addr()):
            raise errors.Unavailable(f"this manager forced a new cluster, but the node's swarm has a leader at {rival}")

    async def _register_node(self, peer: Peer, description: NodeDescription) -> None:
        self._liveness.record_heartbeat(peer.node_id, self._store.clock.monotonic(), self._period_s())
        addr = host_of(peer.address)

        def change(batch: Batch) -> None:
            node = batch.view.get(Node, peer.node_id)
            if node is None:
                raise errors.Forbidden(f"node {peer.node_id} is not part of the swarm")
            refuse_outdated_node(node, description.level)  # a pending transaction may mark it as down
            status = NodeStatus(state=NodeState.READY, addr=addr or node.status.addr)
            new = msgspec.structs.replace(node, description=description, status=status)
            if (config := wireguard.config_of(batch.view)) is not None:
                new = wireguard.with_member(new, config, batch.view.all(Node))
            if node.clone_addr == addr != node.status.addr:  # the first host is gone, and its clone takes over
                new = msgspec.structs.replace(new, clone_addr="")
            if new != node:
                batch.put(new)

        await self._store.update(Component.DISPATCHER, change)

    async def _watch_store_changes(self, changes: Watch) -> None:
        """Wake the streams concerned by a change. This also keeps `_network_state` in step with the store while no
        stream looks."""
        while True:
            self._apply_change_batch(await changes.next())

    async def _retry_networks(self) -> None:
        """Report the services whose networks could not be derived, until that succeeds."""
        failed: set[str] = set()
        while True:
            await asyncio.sleep(taskhealth.RETRY_OBJECT_S)
            self._apply_queued_changes()
            state, version = self._network_state, self._network_state.version
            for service_id in failed | state.failed:
                with taskhealth.isolate_errors(service_id):
                    state.derive_service_state(self._store.view(), service_id)
            failed = set(state.failed)
            if state.version != version:
                self._streams.wake_all()

    def _apply_queued_changes(self) -> None:
        """Take in the queued changes. Each stream does so before its look at the store, for two reasons: its networks
        must be as new as its view, and a stream without a signal counts as up to date."""
        if self._changes is not None:
            self._apply_change_batch(self._changes.take())

    def _apply_change_batch(self, batch: Changes) -> None:
        if not batch.rescan and not batch.changes:
            return
        self.logs.follow_new_tasks(batch)
        view, version = self._store.view(), self._network_state.version
        networking = [change for change in batch.changes if change.table in NETWORK_TABLES]
        self._network_state.refresh(view, None if batch.rescan else networking)
        if self._network_state.version != version:
            self._streams.wake_all()
        else:
            self._streams.wake(find_affected_nodes(batch.changes))
        changed = [change for change in batch.changes if change.table in SWARM_TABLES]
        if not batch.rescan and not changed:
            return
        facts = self._swarm_facts()
        if batch.rescan or facts != self._facts:
            self._facts = facts
            self._notified.wake_all()
        else:
            self._notified.wake(change.id for change in changed if change.table == "nodes")

    def _continue_timeout_of_previous_leader(self) -> None:
        previous = self._previous_leader()
        if previous is None:
            return
        raft_id, silent_s = previous
        for node in self._store.view().all(Node):
            if node.manager_status is not None and node.manager_status.raft_id == raft_id:
                self._liveness.silent_for(node.id, silent_s, self._store.clock.monotonic(), self._period_s())

    async def _watch_heartbeats(self) -> None:
        while True:
            now = self._store.clock.monotonic()
            alive = [node.id for node in self._store.view().all(Node) if node.status.state is NodeState.READY]
            for node_id in self._liveness.find_overdue(alive, now, self._period_s()):
                if absences.awaits_restart(self._store.view().get(Node, node_id), self._store.clock.now_ns()):
                    continue
                log.warning("node down node=%s reason=heartbeat", node_id)
                await self._set_state(node_id, NodeState.DOWN, "heartbeat failure", "")
                self._liveness.forget(node_id)
                self._sessions.end(node_id, errors.NotFound("invalid session: heartbeats were missed"))
            for node in self._store.view().all(Node):
                if node.clone_addr and self._clones.is_gone(node.id, now):
                    await self._record_clone(node.id, "")
            await asyncio.sleep(CHECK_S)

    async def _watch_removals(self) -> None:
        async with self._store.watch(("nodes",)) as watch:
            while True:
                for change in (await watch.next()).changes:
                    if change.new is None:
                        self._liveness.forget(change.id)
                        self._sessions.end(change.id, NodeRemoved(change.id))

    async def _set_state(self, node_id: str, state: NodeState, message: str, addr: str) -> None:
        def change(batch: Batch) -> None:
            node = batch.view.get(Node, node_id)
            if node is None or node.status.state is state:
                return
            status = NodeStatus(state=state, message=message, addr=addr or node.status.addr)
            node = absences.record_loss(node, batch.now) if state is NodeState.DOWN else node
            batch.put(msgspec.structs.replace(node, status=status))

        await self._store.update(Component.DISPATCHER, change)

    # --- session messages ---------------------------------------------------------------------------------------

    def _session_message(self, session: Session) -> SessionMessage:
        node = self._store.view().get(Node, session.node_id)
        role = role_now(node) if node is not None else "worker"
        return msgspec.structs.replace(
            self._facts,
            session_id=session.id,
            role=role,
            logs=self.logs.pending_requests(session),
            tunnels=self.tunnel_requests.pending_requests(session.node_id),
            volumes=self.volume_orders(session.node_id),
        )

    def _swarm_facts(self) -> SessionMessage:
        view = self._store.view()
        cluster = view.cluster()
        return SessionMessage(
            session_id="",
            managers=managers_of(view),
            root_ca_pem=trusted_roots_pem(cluster) if cluster is not None else b"",
            heartbeat_period_ns=self._period_ns(),
        )

    def _period_ns(self) -> int:
        cluster = self._store.view().cluster()
        return (cluster.spec.dispatcher.heartbeat_period if cluster is not None else 0) or DEFAULT_PERIOD_NS

    def _period_s(self) -> float:
        return self._period_ns() / NS

    def _require_leader(self) -> None:
        if not self._serving:
            raise self._not_leader()


def _with_absence(node: Node, request: HeartbeatRequest, now: int) -> Node:
    return absences.record_announced_absence(node, request.away_s, now, is_restarting=request.is_restarting)


def find_affected_nodes(changes: Iterable[Change]) -> set[str]:
    """The nodes with possible news: changed nodes, and the old and new nodes of changed tasks and attachments."""
    node_ids = {change.id for change in changes if change.table == "nodes"}
    for change in changes:
        if change.table == "tasks":
            node_ids |= {task.node_id for task in (change.old, change.new) if task is not None and task.node_id}
        if change.table == "guests":
            node_ids |= {attachment.node_id for attachment in (change.old, change.new) if attachment is not None}
    return node_ids


def managers_of(view: View) -> list[ManagerPeer]:
    """Where the managers can be reached."""
    return [
        ManagerPeer(node_id=node.id, addr=node.manager_status.addr)
        for node in view.all(Node)
        if node.manager_status is not None and node.manager_status.addr
    ]
