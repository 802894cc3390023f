"""This node as a member of one swarm: identity, agent, and, while the node has the role, a manager.

`start` founds, joins or comes back. Until `stop`, the member follows the swarm: certificates are renewed, the node is
promoted and demoted (`step`). `membership` decides when a member starts and stops.
"""

import asyncio
import logging
import random
import secrets
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import grpc
import msgspec

from api.errors import Forbidden, ShoalError, Unavailable
from api.types.dispatch import SessionMessage
from api.types.objects import NodeDescription
from api.types.peers import PEER_PORT
from api.types.usage import HostFinding
from base import diskerrors, footprint, taskhealth
from base.clock import Clock
from base.hostport import host_of, split
from base.hostsocket import DOCKER
from base.preallocation import spare_bytes
from base.supervise import OnFailure, TaskOwner, cancel_and_wait
from ca import client
from ca.autolock import KeySealer
from ca.identity import Identity, IdentityStore, split_bundle
from ca.renewer import Renewer
from ca.tls import open_channel
from daemon.swarm.addresses import interface_addresses, own_manager_address
from daemon.swarm.autolock import Autolock
from daemon.swarm.clockcheck import clock_fault
from daemon.swarm.clones import CLONED, original_manager
from daemon.swarm.disk import Disk
from daemon.swarm.splitbrain import SessionGuard
from daemon.swarm.state import NodeState, commit_membership, write_state
from daemon.swarm.step import Action, RaftLog, RoleEvent, manager_steps, must_rejoin
from manager.cluster.bootstrap import Bootstrap
from manager.cluster.logfiles import LOG_FILE
from manager.cluster.recovery import fault_of_log, lay_log_aside, retire_log
from manager.events import Emit, emit_changes, emit_leader_changes, emit_reachability
from raft.errors import LogRolledBack, StorageCorrupt
from worker.agent.agent import Agent
from worker.agent.hoststats import HostStats
from worker.exec.controller import TaskEngine
from worker.peers.channel import PeerChannel

if TYPE_CHECKING:
    from manager.manager import Manager

log = logging.getLogger(__name__)

PROMOTION_RETRY_S = 3.0
DISK_RETRY_S = 2.0
CLONE_CHECK_S = 1.0
NO_SESSION_S = 10.0
FREE_BYTES = 16 << 20
"""Free space without which no manager starts: it would take part in elections, and end at its first write."""
RESERVE_BYTES_MIN = 2 << 20
"""On a full disk, the log needs this much of its own reserve: enough for some dozens of changes."""
START_S = 60.0
"""The limit for a manager's start, until the manager knows the swarm."""
READY_S = 30.0
"""The limit for a user's `join`, until the managers take the node on: some tries of the agent, on a slow link too."""
REJOINS = (
    "This manager rejoins as soon as the others have a leader. If they cannot elect one (one of two managers has no "
    "quorum), run `docker swarm init --force-new-cluster` on a manager with an intact log."
)
ALONE = (
    "No other manager has this log. Put the file back and restart shoald; or stop shoald, move its swarm directory "
    "away and restore a backup with sudo shoal restore FILE --key-file KEY. "
    "If the file is intact but older, `docker swarm init "
    "--force-new-cluster` continues with what is in it."
)
NOT_READY = (
    "Timeout was reached before node was joined. The attempt to join the swarm will continue in the background. "
    'Use the "docker info" command to see the current swarm status of your node.'
)
"""As dockerd says it."""

MemberService = tuple[Callable[["SwarmMember"], Coroutine[Any, Any, None]], str, OnFailure]
"""Work that runs for as long as the node is a member, such as a service on the peer channel, with its task's name."""


class SwarmMember:
    """One membership, from founding or joining until it is left."""

    def __init__(
        self,
        directory: Path,
        state: NodeState,
        identity: Identity,
        engine: TaskEngine,
        description: Callable[[], NodeDescription],
        clock: Clock,
        emit: Emit,
        sealer: KeySealer,
        disk: Disk,
        spare: Path,
        services: Sequence[MemberService] = (),
        peer_port: int = PEER_PORT,
    ) -> None:
        """`spare`: a directory on another disk, for what a full disk refuses."""
        self._services = services
        self.state = state
        self.identity = identity
        self.error = ""
        """The reason for the manager's end."""
        self.findings: list[HostFinding] = []
        """From `daemon.features.hostchecks`, for heartbeats."""
        self._directory = directory
        self._clock = clock
        self._emit = emit
        self._sealer = sealer
        self._identities = IdentityStore(directory / "certificates", sealer)
        self._disk = disk
        self._autolock = Autolock(sealer, lambda: self._identities.save(self._renewer.identity), directory, self._disk)
        self._owner = TaskOwner("swarm-member")
        self._role_lock = asyncio.Lock()
        self._manager: Manager | None = None
        self.manager_watchers: set[asyncio.Event] = set()
        """Each is set when `manager` changes."""
        self._manager_task: asyncio.Task[ShoalError | None] | None = None
        self._promotion: asyncio.Task[None] | None = None
        self._role_heard = ""
        self._settled = asyncio.Event()
        """The managers have taken this node on, or the member has stopped."""
        self._log = RaftLog.USABLE
        self._original = ""
        """The address of another manager with this node's identity. No manager runs here meanwhile."""
        seeds = [*([state.advertise_addr] if identity.role == "manager" else []), *state.remote_managers]
        rng = random.Random(secrets.randbits(128))
        self.peers = PeerChannel(lambda: self.identity, self._manager_addrs, self.connect, clock, peer_port)
        self._usage = HostStats(
            directory, engine.http_proxy_usage, engine.unreachable_nodes, engine.network_usage, lambda: self.findings
        )
        self.agent = Agent(
            node_id=identity.node_id,
            description=lambda: msgspec.structs.replace(
                description(),
                root_digest=self.identity.root_digest,
                data_path_addr=self.state.data_path_addr,
                advertised_host=host_of(self.state.advertise_addr),
            ),
            managers=seeds,
            connect=self.connect,
            engine=engine,
            directory=directory,
            clock=clock,
            rng=rng,
            heard=self._on_session_message,
            usage=self._usage,
            spare=spare,
            check=SessionGuard(identity.node_id, lambda: self.manager, self.connect, clock).check,
            lease_file=spare.with_name("lease"),
            accept_peer=self.peers.accept_relayed,
        )
        self._renewer = Renewer(identity, self._renew_certificate, self._on_certificate_renewed, clock, rng)

    @property
    def manager(self) -> Manager | None:
        return self._manager

    @manager.setter
    def manager(self, manager: Manager | None) -> None:
        self._manager = manager
        for watcher in self.manager_watchers:
            watcher.set()

    async def wait_until_manager(self) -> None:
        """Returns at once on a manager."""
        changed = asyncio.Event()
        self.manager_watchers.add(changed)
        try:
            while self.manager is None:
                await changed.wait()
                changed.clear()
        finally:
            self.manager_watchers.discard(changed)

    async def start(self, founding: Bootstrap | None = None, *, again: bool = False) -> None:
        """Run in the role of the certificate. Raises the reason when the manager does not start; nothing runs then.

        Args:
            again: after a restart. The managers may have let this manager go before a new certificate came, or the Raft
                log can't be used. In both cases the agent starts alone, and hears the node's role from the managers.
        """
        if self.identity.role == "manager" and not (again and (await self._is_clone() or await self._lacks_disk())):
            fault = await self._fault_of_log() if again else ""
            try:
                if fault:
                    raise StorageCorrupt(fault)
                await self._start_manager(founding)
            except StorageCorrupt as error:
                if not again:
                    raise
                self._do_without_log(error.message)
            except Forbidden:
                if not again:
                    raise
                log.info("this node is no longer a manager; continuing as a worker")
        host = split(self.state.listen_addr)[0]
        self._owner.supervise(partial(self.peers.run, host), name="peers", on_failure=OnFailure.EXIT)
        for service, name, on_failure in self._services:
            self._owner.supervise(partial(service, self), name=name, on_failure=on_failure)
        self._owner.supervise(self.agent.run, name="agent", on_failure=OnFailure.EXIT)
        self._owner.supervise(self._renewer.run, name="renewer", on_failure=OnFailure.RESTART)
        self._owner.supervise(self._yield_to_original, name="clones", on_failure=OnFailure.RESTART)

    async def _is_clone(self) -> bool:
        original = await original_manager(self.state, self.identity, self.agent.identity_holder)
        if original and not self._original:
            log.error(CLONED.format(original))
        self._original = original
        return bool(original)

    async def _yield_to_original(self) -> None:
        """Two managers with one Raft id could vote twice in a term: the later one stays off while the other runs."""
        while True:
            if not self._original:
                await self.wait_until_manager()
            await asyncio.sleep(CLONE_CHECK_S)
            if not self._original and not (self.manager is not None and self.agent.identity_holder):
                continue
            async with self._role_lock:
                if await self._is_clone():
                    if self._manager_task is not None:
                        await cancel_and_wait(self._manager_task)
                elif self.manager is None and self.identity.role == "manager":
                    await self._await_disk()

    @property
    def fault(self) -> str:
        """What keeps a running member from its work, for `docker info`; empty if nothing does."""
        other = self._original or self.agent.identity_holder
        if other:
            return CLONED.format(other)
        if self.agent.is_removed:
            return f"this node was removed from the swarm. Run {DOCKER} swarm leave --force before it joins again"
        return self.error or clock_fault(self._clock.now_ns(), self.identity.issued_ns, self.agent.problem)

    @property
    def session_fault(self) -> str:
        """Empty unless the node has been without a session for longer than an election takes."""
        seconds = self.agent.disconnected_s
        if seconds < NO_SESSION_S:
            return ""
        cause = f". Last error: {self.agent.problem}" if self.agent.problem else ""
        return f"this node has had no session with a manager for {seconds:.0f} s, and gets no task updates{cause}"

    async def _lacks_disk(self) -> bool:
        """Whether the disk refuses what a manager writes. The manager starts once the disk takes that again; until then
        this node is a worker."""
        error = await asyncio.to_thread(diskerrors.refuses, self._directory, FREE_BYTES)
        if error is None:
            return False
        problem = diskerrors.describe(error)
        # Without this manager there may be no quorum to remove the service that has filled the disk.
        if diskerrors.is_caused_by_full_disk(error) and spare_bytes(self._directory / LOG_FILE) >= RESERVE_BYTES_MIN:
            log.warning("the manager starts on the space that its log has reserved: %s", problem)
            return False
        self._without_disk(problem)
        return True

    def _without_disk(self, problem: str) -> None:
        self.error = f"the manager waits for its disk: {problem}"
        log.error(self.error)
        self._owner.supervise(self._await_disk, name="disk", on_failure=OnFailure.RESTART)

    async def _await_disk(self) -> None:
        while await asyncio.to_thread(diskerrors.refuses, self._directory, FREE_BYTES):
            await asyncio.sleep(DISK_RETRY_S)
        if fault := await self._fault_of_log():
            self._do_without_log(fault)
        self._keep_trying()

    async def _fault_of_log(self) -> str:
        return await asyncio.to_thread(fault_of_log, self._directory, self._clock, self._sealer)

    def _do_without_log(self, fault: str) -> None:
        """Go on without a manager. A member of Raft without a memory of past votes and acknowledgements is a danger to
        the swarm, so the node has to join as a new member (`_rejoin_if_wanted`). The log's files stay until then."""
        self._log = RaftLog.LOST
        self.error = f"{fault}. {REJOINS if self.state.remote_managers else ALONE}"
        log.error("this manager cannot use its raft log: %s", self.error)

    async def commit(self) -> None:
        """Make the membership durable: from here on a restart comes back to it."""

        def write() -> None:
            self._write_state()
            self._identities.save(self._renewer.identity)
            commit_membership(self._directory)

        await self._disk.run(write)

    async def store_lock(self) -> None:
        """Before the response to a request that may have changed autolock. After a crash, the key that the user has
        been given must open the files."""
        if self.manager is not None:
            await self.manager.control.get_cluster()  # a follower's store may not have the change yet
        if self.manager is not None:  # it may have stopped meanwhile
            await self._autolock.apply(self.manager)

    def _write_state(self) -> None:
        """The state at the time of the write, which may have waited for others. Blocks."""
        write_state(self._directory, self.state)

    @property
    def has_lost_log(self) -> bool:
        """Whether the manager has not come back since a restart, for want of a usable log."""
        return self._log.lost

    @property
    def ready(self) -> bool:
        """Whether the managers have taken this node on, and send tasks."""
        return bool(self._role_heard)

    async def wait_ready(self, limit_s: float | None = None) -> None:
        """Raises Unavailable, with the known reason, when the node is not ready in time. The agent goes on."""
        with suppress(TimeoutError):
            async with asyncio.timeout(READY_S if limit_s is None else limit_s):
                await self._settled.wait()
        if not self.ready:
            raise Unavailable(f"{NOT_READY} {self.problem}".strip())

    @property
    def problem(self) -> str:
        """The present fault; empty without a fault."""
        return self.fault or (f"Last error: {self.agent.problem}" if self.agent.problem else "")

    async def stop(self) -> None:
        """End agent and manager; containers run on."""
        self._settled.set()
        if self.manager is not None:
            await self.manager.resign()
        await self._owner.close()
        self.manager = None

    def remote_managers(self) -> list[tuple[str, str]]:
        """(node id, address) of the managers, as last heard."""
        if self.manager is not None and (known := self.manager.managers()):
            return known
        return [(peer.node_id, peer.addr) for peer in self.agent.managers]

    # --- following the swarm ------------------------------------------------------------------------------------

    def connect(self, addr: str) -> grpc.aio.Channel:
        """A channel to a manager, as this node."""
        return open_channel(self._dial_address_for(addr), self.identity, self.identity.root_pem)

    def _dial_address_for(self, addr: str) -> str:
        if addr != self.state.advertise_addr:
            return addr
        return own_manager_address(self.state.listen_addr, addr, interface_addresses())

    def _on_session_message(self, message: SessionMessage) -> None:
        self._renewer.role_wanted(message.role)
        self._role_heard = message.role
        self._settled.set()
        self._rejoin_if_wanted()
        self._follow_roots(message.root_ca_pem)
        addrs = [peer.addr for peer in message.managers if peer.addr != self.state.advertise_addr]
        if addrs and addrs != self.state.remote_managers:
            self.state = msgspec.structs.replace(self.state, remote_managers=addrs)
            self._owner.spawn(self._disk.run(self._write_state), name="state")

    def _follow_roots(self, roots_pem: bytes) -> None:
        """During a change of roots (ca/rotation.py), trust the new root as soon as the node has a certificate from the
        new root. Forget the old root after the managers."""
        if self._renewer.identity is not self.identity:
            return  # a new certificate is being stored, and its session brings the roots again
        reported, known = split_bundle(roots_pem), split_bundle(self.identity.root_pem)
        if reported - known:
            self._renewer.renew_now()
        elif reported and reported < known:
            self.identity = self._renewer.identity = replace(self.identity, root_pem=roots_pem)
            self._owner.spawn(self._disk.run(self._identities.save_roots, roots_pem), name="roots")
            if self.manager is not None:
                self.manager.set_identity(self.identity)
            log.info("the old root CA is no longer trusted")

    async def _renew_certificate(self, identity: Identity) -> Identity:
        addrs = [self._dial_address_for(addr) for addr in self._manager_addrs()]
        try:
            fresh = await client.renew_any(addrs, identity, self._clock.now_ns())
        except ShoalError:
            if self.manager is not None and self._clock.now_ns() >= identity.expires_ns:
                return self.manager.renew_own()
            raise
        if fresh.role != "manager" and self.manager is not None and self.manager.holds_membership():
            raise Unavailable("a manager issued a worker's certificate, but the quorum has not demoted this node")
        return fresh

    def _manager_addrs(self) -> Sequence[str]:
        own = [self.state.advertise_addr] if self.manager is not None else []
        return [*own, *self.state.remote_managers]

    async def _on_certificate_renewed(self, identity: Identity) -> None:
        await self._disk.run(self._identities.save, identity)
        self.identity = identity
        if self.manager is not None:
            self.manager.set_identity(identity)
            await self._disk.run(self.manager.rotate_log_key)
        async with self._role_lock:
            if identity.role != "manager":
                await self._perform_actions_for(RoleEvent.DEMOTED)
                self.error = ""
            elif self.manager is None and not await self._perform_actions_for(RoleEvent.PROMOTED):
                self._keep_trying()
        self.agent.reconnect()

    async def _perform_actions_for(self, event: RoleEvent) -> bool:
        """Returns whether all actions for the event succeeded."""
        try:
            for action in manager_steps(event, self._log):
                if action is Action.START:
                    await self._start_manager(None)
                elif action is Action.LAY_LOG_ASIDE:
                    await self._disk.run(lay_log_aside, self._directory, self._clock, self._sealer)
                    self._log = RaftLog.ASIDE
                else:
                    await self._stop_manager()
        except ShoalError as error:
            log.error("promotion failed error=%s", error)
            self.error = error.message
            return False
        return True

    def _rejoin_if_wanted(self) -> None:
        """A manager whose log is lost, or whose member Raft has removed, may be wanted without a new certificate."""
        if must_rejoin(self._log, self.identity.role, self._role_heard):
            self._keep_trying()

    def _keep_trying(self) -> None:
        if self._promotion is None:
            self._promotion = self._owner.supervise(
                self._start_manager_with_retries, name="promotion", on_failure=OnFailure.RESTART
            )

    async def _start_manager_with_retries(self) -> None:
        """Try until the manager runs, or the node is demoted. A try fails without a leader, and while the managers
        promote or demote another node."""
        pause_s = 0.0 if self.has_lost_log else PROMOTION_RETRY_S
        try:
            while True:
                await asyncio.sleep(pause_s)
                pause_s = PROMOTION_RETRY_S
                async with self._role_lock:
                    if self.identity.role != "manager" or self.manager is not None:
                        return
                    if await self._perform_actions_for(RoleEvent.RETRY):
                        return
        finally:
            self._promotion = None

    # --- the manager --------------------------------------------------------------------------------------------

    async def _start_manager(self, founding: Bootstrap | None) -> None:
        # A worker does without this code. In a thread: the agent and the API go on meanwhile.
        await asyncio.to_thread(footprint.import_module, "manager.manager")
        from manager.manager import Manager, ManagerConfig

        if self._original:
            raise Unavailable(CLONED.format(self._original))
        config = ManagerConfig(self._directory, self.state.listen_addr, self.state.advertise_addr)
        manager = Manager(
            config,
            self.identity,
            self._clock,
            founding=founding,
            join_addrs=tuple(self.state.remote_managers),
            sealer=self._sealer,
            local_usage=self._usage,
        )
        ready = asyncio.Event()
        task = self._owner.supervise(
            partial(self._run_manager, manager, ready), name="manager", on_failure=OnFailure.EXIT
        )
        waiting = self._owner.spawn(ready.wait(), name="manager-ready")
        done, _ = await asyncio.wait((task, waiting), timeout=START_S, return_when=asyncio.FIRST_COMPLETED)
        if waiting not in done:
            await cancel_and_wait(waiting)
            if task in done:
                raise task.result() or Unavailable(self.error or "the manager stopped during startup")
            await cancel_and_wait(task)
            raise Unavailable("timed out waiting for the manager to receive the swarm's state")
        self.manager, self._manager_task, self.error = manager, task, ""
        if self.has_lost_log:
            self._log = RaftLog.USABLE
        if self.state.moved_from:
            self.state = msgspec.structs.replace(self.state, moved_from="")
            await self._disk.run(self._write_state)

    async def _run_manager(self, manager: Manager, ready: asyncio.Event) -> ShoalError | None:
        """Run the manager, and return the error at the end. The agent and this node's tasks outlive a manager that
        breaks."""
        failure: ShoalError | None = None
        reporting = self._owner.supervise(
            partial(self._emit_changes, manager, ready), name="events", on_failure=OnFailure.RESTART
        )
        locking = self._owner.supervise(
            partial(self._autolock.follow_swarm_setting, manager, ready), name="autolock", on_failure=OnFailure.RESTART
        )
        try:
            await manager.run(ready)
            self._log = RaftLog.LET_GO
        except LogRolledBack as error:
            self._do_without_log(error.message)
            failure = error
        except ShoalError as error:
            if ready.is_set():  # before, the caller of the start logs the error
                log.error("the manager stopped error=%s", error)
            self.error, failure = error.message, error
        except Exception as error:  # noqa: BLE001 - reported below
            if diskerrors.is_disk_failure(error):
                self._without_disk(diskerrors.describe(error))
            else:
                # Not an exit: if the log causes the error, it would take the engine of every manager down.
                taskhealth.report_failure("swarm-member/manager", error)
                self.error = f"the manager stopped: {taskhealth.describe(error)}"
                if ready.is_set():
                    self._keep_trying()
        finally:
            if self.manager is manager:
                self.manager = None
            await cancel_and_wait(reporting)
            await cancel_and_wait(locking)
        self._rejoin_if_wanted()
        return failure

    async def _emit_changes(self, manager: Manager, ready: asyncio.Event) -> None:
        await ready.wait()  # the changes that a manager reads again from the log are no news
        async with asyncio.TaskGroup() as group:
            group.create_task(emit_changes(manager.store, self._emit), name="events/changes")
            leaderships = manager.raft.watch_leadership()
            group.create_task(emit_leader_changes(leaderships, manager.store, self._emit), name="events/leaders")
            silences = manager.node_health.watch()
            group.create_task(emit_reachability(silences, manager.store, self._emit), name="events/reachability")

    async def _stop_manager(self) -> None:
        """For good: the log is set aside."""
        task, self._manager_task = self._manager_task, None
        if task is not None:
            await cancel_and_wait(task)
        self.manager, self._log = None, RaftLog.USABLE
        await self._disk.run(retire_log, self._directory)
        await self._autolock.release()
