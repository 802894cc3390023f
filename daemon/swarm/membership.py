"""A node's way into swarms and out: init, join, leave, and the return after a restart (v1.24 section 3.8).

`step` has the phases. A membership counts as soon as identity and state.json are on disk; a restart removes the rest of
a half-made membership (`state`). Later, a lost or damaged file removes nothing: the node finds the content again
(`returning`), or names the missing file until the user leaves the swarm.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from api.errors import Conflict, Internal, InvalidArgument, NotInSwarm, ShoalError, Unauthorized, Unavailable
from api.rpc.swarm_methods import DISPATCHER_ATTACH, DISPATCHER_DETACH
from api.rules.network.pools import parse_pool_settings
from api.server.backends import NOT_A_MANAGER, WORKER_NOT_A_MANAGER
from api.types.cluster import SwarmInit, SwarmJoin
from api.types.dispatch import AttachRequest, AttachResponse, DetachRequest
from api.types.objects import NodeDescription
from api.types.swarm import SwarmSpec
from api.types.system import SwarmInfo
from base.clock import Clock
from base.supervise import TaskOwner
from base.undumpable import leave_no_core
from ca import client
from ca.autolock import KeySealer
from ca.certificates import read_root
from ca.identity import Identity
from daemon.config.settings import Config
from daemon.swarm import state as files
from daemon.swarm.addresses import choose_addresses, interface_addresses, resolve_remote
from daemon.swarm.disk import Disk
from daemon.swarm.info import swarm_info
from daemon.swarm.node import MemberService, SwarmMember
from daemon.swarm.restore import load_membership, was_completed
from daemon.swarm.splitbrain import check_force_new_cluster
from daemon.swarm.state import NodeState
from daemon.swarm.step import NOT_IN_SWARM, Event, Phase, next_phase, to_local_node_state
from manager.cluster import logarchive
from manager.cluster.bootstrap import init_cluster
from manager.cluster.recovery import change_swarm_spec, force_new_cluster
from manager.events import Emit
from manager.wireguard import plans as wireguard
from worker.agent.agent import Agent
from worker.agent.limits import REBOOT_AWAY_S, RESTART_AWAY_S
from worker.exec.controller import TaskEngine

if TYPE_CHECKING:
    from manager.manager import Manager

log = logging.getLogger(__name__)

RELAY_HANDOVER_S = 2.0
"""For all nodes to hear of the next WireGuard relay at once, before this manager's sessions and forwarding end."""

LOCKED = (
    'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.'
)
LOCKED_LEAVE = "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message."
LOST = (
    "{}. Put the file back and restart shoald; or leave with `docker swarm leave --force` and join again, which "
    "stops the containers of this node's tasks."
)
ROLE_S = 30.0
"""The limit for the API's wait for a restarted manager's role. A slow disk must not keep the engine from serving."""
OWN_MANAGER_S = 10.0
"""The limit for `init`, until this node has a session with the node's own new manager."""
LEAVE_S = 10.0
"""The limit for a leaving manager's attempts to leave Raft, too."""
LEAVE_PAUSE_S = 0.5
IS_MANAGER = "You are attempting to leave the swarm on a node that is participating as a manager. "
LAST_MANAGER = "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message."
ONE_OF_MANAGERS = (
    "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. "
    "Use `--force` to suppress this message."
)


class Membership:
    """One per daemon, behind `daemon.swarm.swarm.Swarm`."""

    def __init__(
        self,
        config: Config,
        engine: TaskEngine,
        remove_tasks: Callable[[], Awaitable[None]],
        description: Callable[[], NodeDescription],
        clock: Clock,
        emit: Emit,
        services: Sequence[MemberService] = (),
    ) -> None:
        """`remove_tasks` removes every container of a swarm task from the engine; `emit` takes a manager's events."""
        leave_no_core()
        self._config = config
        self._directory: Path = config.data_root / "swarm"
        self._engine = engine
        self._remove_tasks = remove_tasks
        self._description = description
        self._clock = clock
        self._emit = emit
        self._services = services
        self._member: SwarmMember | None = None
        self._phase = Phase.INACTIVE
        self._error = ""
        """The reason for the phases STRANDED and LOST."""
        self._sealer = KeySealer(self._directory / "certificates")
        self._disk = Disk()
        self._lock = asyncio.Lock()
        self._owner = TaskOwner("membership")

    # --- life ---------------------------------------------------------------------------------------------------

    async def start_up(self) -> None:
        """Return to this node's swarm. A manager waits for its role, which needs no other node, so that its first
        client is not told to found a swarm. `docker info` shows failures."""
        self._sealer = KeySealer(self._directory / "certificates")
        is_marked = files.is_half_made(self._directory)
        if is_marked and not await self._disk.run(was_completed, self._directory, self._sealer):
            log.info("removing the state of an incomplete join or leave")
            await self._wipe_state()
        if not files.holds_anything(self._directory):
            return
        try:
            returning = await self._resume_from_files()
        except Unauthorized:
            log.warning("this manager is locked: it waits for `docker swarm unlock`")
            self._apply_event(Event.FILES_LOCKED)
        except (ShoalError, OSError, ValueError) as error:
            self._enter_error_state(error)
        else:
            if self._member is not None and self._member.identity.role == "manager":
                await asyncio.wait((returning,), timeout=ROLE_S)

    async def _resume_from_files(self) -> asyncio.Task[None]:
        """Go on as the member of the files; the task ends with the start. Raises as `load_membership`."""
        default = self._config.swarm_default_advertise_addr
        return self._resume_member(
            *await load_membership(self._directory, self._sealer, self._clock, default, self._disk)
        )

    def _enter_error_state(self, reason: Exception) -> None:
        """Nothing is removed: the user can put back the file, or a backup."""
        self._apply_event(Event.FILES_LOST, LOST.format(reason))
        log.error("failed to rejoin the swarm: %s", self._error)

    def _resume_member(self, state: NodeState, identity: Identity) -> asyncio.Task[None]:
        self._apply_event(Event.RETURN)
        self._member = self._make_member(state, identity)
        return self._owner.spawn(self._come_back(self._member), name="come-back")

    async def _come_back(self, member: SwarmMember) -> None:
        async with self._lock:
            if self._member is not member:
                return  # the user has left the swarm meanwhile
            try:
                await member.start(again=True)
                self._apply_event(Event.STARTED)
            except (ShoalError, OSError) as error:
                log.error("failed to start as a swarm node error=%s", error)
                self._apply_event(Event.FAILED, str(error))

    def _apply_event(self, event: Event, error: str = "") -> None:
        self._phase, self._error = next_phase(self._phase, event), error

    async def announce_stop(self, *, host_ends: bool, is_restarting: bool) -> None:
        if self._member is not None:
            manager = self._member.manager
            relays = manager is not None and wireguard.is_relay(manager.store.view(), self._member.identity.node_id)
            away_s = REBOOT_AWAY_S if host_ends else RESTART_AWAY_S
            await self._member.agent.announce_stop(away_s, is_restarting=is_restarting)
            if relays:
                await asyncio.sleep(RELAY_HANDOVER_S)

    async def close(self) -> None:
        """Stop taking part; the membership stays."""
        await self._owner.close()
        async with self._lock:
            if self._member is not None:
                await self._member.stop()

    # --- what users ask -----------------------------------------------------------------------------------------

    @property
    def member(self) -> SwarmMember | None:
        return self._member

    def manager(self) -> Manager:
        """This node's manager. Raises NotInSwarm, or Unavailable while it comes back."""
        if self._phase is Phase.LOCKED:
            raise NotInSwarm(LOCKED)
        if self._member is None:
            raise Unavailable(self._error) if self._error else NotInSwarm(NOT_A_MANAGER)
        if self._member.manager is None:
            if self._phase is Phase.RESTARTING:
                raise Unavailable("this node is reconnecting to its swarm; try again in a moment")
            if self._member.fault and self._member.identity.role == "manager":
                raise Unavailable(self._member.fault)
            raise NotInSwarm(WORKER_NOT_A_MANAGER)
        return self._member.manager

    async def unlock(self, unlock_key: str) -> None:
        """Returns when this manager is back, or has failed to start."""
        async with self._lock:
            if self._phase is not Phase.LOCKED:
                raise Conflict("swarm is not locked") if self._member is not None else NotInSwarm(NOT_IN_SWARM)
            await self._disk.run(self._sealer.open, unlock_key)
            try:
                returning = await self._resume_from_files()
            except (Internal, InvalidArgument, OSError, ValueError) as error:
                self._enter_error_state(error)
                raise Internal(self._error) from None
        await asyncio.wait((returning,))

    async def attach(self, request: AttachRequest) -> AttachResponse:
        """Attach a standalone container of this node to one of the swarm's networks."""
        return await self._get_agent().ask(DISPATCHER_ATTACH, request)

    async def detach(self, ids: Sequence[str]) -> None:
        """Release such attachments."""
        await self._get_agent().ask(DISPATCHER_DETACH, DetachRequest(ids=list(ids)))

    def _get_agent(self) -> Agent:
        if self._member is None:
            raise NotInSwarm(NOT_IN_SWARM)
        return self._member.agent

    async def init(self, request: SwarmInit) -> str:
        """Found a swarm with this node as its manager; returns the node's id."""
        async with self._lock:
            if request.force_new_cluster and self._member is not None:
                member = await self._force_new_cluster(self._member, request)
            else:
                self._require_phase(Event.ENTER)
                member = await self._create_swarm(request)
        try:
            await member.wait_ready(OWN_MANAGER_S)
            if member.manager is not None:
                await member.manager.wait_until_settled()
                await member.store_lock()
        except Unavailable as error:  # the swarm exists all the same, and `docker info` shows the fault
            log.warning("this node cannot reach its own manager reason=%s", error)
        return member.identity.node_id

    async def _create_swarm(self, request: SwarmInit) -> SwarmMember:
        wire = parse_pool_settings(request.default_addr_pool or (), request.subnet_size, request.data_path_port)
        availability = _availability_or_default(request.availability)
        state = self._choose_own_addresses(request, path=request.data_path_addr)
        root = read_root(self._config.swarm_root_ca) if self._config.swarm_root_ca is not None else None
        founding = init_cluster(request.spec, state.advertise_addr, self._clock, root, wire, availability)
        return await self._start_member(
            self._make_member(state, founding.identity), lambda member: member.start(founding)
        )

    async def _force_new_cluster(self, member: SwarmMember, request: SwarmInit) -> SwarmMember:
        """Make this manager the swarm's only manager. Nodes, services and networks stay as the manager knows them."""
        if member.identity.role != "manager":
            raise NotInSwarm(WORKER_NOT_A_MANAGER)
        state = self._choose_own_addresses(request, path=request.data_path_addr, present=member.state)
        known = {*member.state.remote_managers, *(addr for _, addr in member.remote_managers())}
        known.add(member.state.moved_from or member.state.advertise_addr)
        if member.manager is not None and (rival := member.manager.rival_addr()):
            known.add(rival)
        await check_force_new_cluster(self._directory, known - {member.state.advertise_addr}, member.connect)
        await member.stop()
        self._member = None
        try:
            await asyncio.to_thread(self._rewrite_log, state.advertise_addr, request.spec)
            fresh = self._make_member(state, member.identity)
            try:
                await fresh.start()
            except BaseException:
                await fresh.stop()
                raise
        except BaseException:
            self._resume_member(member.state, member.identity)
            raise
        await fresh.commit()
        self._member = fresh
        self._apply_event(Event.FORCED_NEW_CLUSTER)
        return fresh

    def _rewrite_log(self, addr: str, spec: SwarmSpec) -> None:
        """A wrong spec is refused while the other managers are still members. Blocks."""
        change_swarm_spec(self._directory, spec, self._clock, self._sealer, dry_run=True)
        force_new_cluster(self._directory, addr, self._clock, self._sealer)
        change_swarm_spec(self._directory, spec, self._clock, self._sealer)

    async def join(self, request: SwarmJoin) -> None:
        """Become a node of the token's swarm, in the token's role. Returns when the managers send tasks.

        Raises Unavailable when the time is up: the node goes on trying, and `docker info` shows the progress.
        """
        async with self._lock:
            self._require_phase(Event.ENTER)
            if not request.join_token:
                raise InvalidArgument("JoinToken: a join token is required")
            remotes = [resolve_remote(addr) for addr in request.remote_addrs]
            if not remotes:
                raise InvalidArgument("RemoteAddrs: the address of at least one manager is required")
            availability = _availability_or_default(request.availability)
            state = self._choose_own_addresses(request, path=request.data_path_addr, remotes=remotes)
            identity = await self._obtain_identity(remotes, request.join_token, availability)
            member = await self._start_member(self._make_member(state, identity), lambda member: member.start())
        await member.wait_ready()
        if member.manager is not None:
            await member.manager.wait_until_settled()
            await member.store_lock()

    async def leave(self, *, force: bool) -> None:
        """Leave the swarm, and remove the containers of the swarm's tasks from this node."""
        async with self._lock:
            self._require_phase(Event.LEAVE)
            if self._member is not None:
                is_manager = self._member.identity.role == "manager"
                if is_manager and not force:
                    raise Unavailable(IS_MANAGER + (ONE_OF_MANAGERS if _other_managers(self._member) else LAST_MANAGER))
                await self._engine.announce_departure()
                if is_manager:
                    await self._leave_as_manager(self._member)
                await self._member.stop()
                self._member = None
            elif not force:
                raise Unavailable(LOCKED_LEAVE if self._phase is Phase.LOCKED else self._error)
            self._apply_event(Event.LEAVE)
            await self._wipe_state()
            await self._remove_tasks()

    def _require_phase(self, request: Event) -> None:
        """Raises NotInSwarm when the request does not fit the phase."""
        next_phase(self._phase, request)

    def info(self) -> SwarmInfo:
        """The Swarm part of `docker info`."""
        if self._member is None:
            return SwarmInfo(local_node_state=to_local_node_state(self._phase), error=self._error)
        awaited = self._phase is Phase.ENTERED and not self._member.ready
        state = to_local_node_state(self._phase, awaited=awaited, lost_log=self._member.has_lost_log)
        fault = self._member.problem if awaited else self._member.fault or self._member.session_fault
        return swarm_info(self._member, state, self._error or fault)

    # --- steps --------------------------------------------------------------------------------------------------

    def _make_member(self, state: NodeState, identity: Identity) -> SwarmMember:
        return SwarmMember(
            self._directory,
            state,
            identity,
            self._engine,
            self._description,
            self._clock,
            self._emit,
            self._sealer,
            self._disk,
            self._config.exec_root / "late",
            self._services,
            self._config.swarm_peer_port,
        )

    def _choose_own_addresses(
        self,
        request: SwarmInit | SwarmJoin,
        *,
        path: str = "",
        remotes: Sequence[str] = (),
        present: NodeState | None = None,
    ) -> NodeState:
        """As `choose_addresses`, on this host."""
        requested, default = (request.listen_addr, request.advertise_addr), self._config.swarm_default_advertise_addr
        return choose_addresses(*requested, default, interface_addresses(), path=path, remotes=remotes, present=present)

    async def _start_member(self, member: SwarmMember, start: Callable[[SwarmMember], Awaitable[None]]) -> SwarmMember:
        await self._wipe_state()
        await self._disk.run(files.begin_membership, self._directory)
        self._apply_event(Event.ENTER)
        try:
            await start(member)
            await member.commit()
        except BaseException:
            await member.stop()
            self._apply_event(Event.FAILED)
            await self._wipe_state(keep_logs=False)  # this attempt made the log, and no client was answered from it
            raise
        self._member = member
        self._apply_event(Event.STARTED)
        return member

    async def _obtain_identity(self, remotes: list[str], token: str, availability: str) -> Identity:
        last: ShoalError = Unavailable("no manager responded")
        for addr in remotes:
            try:
                return await client.join(addr, token, self._clock, availability)
            except Unavailable as error:
                last = error
        raise last

    async def _leave_as_manager(self, member: SwarmMember) -> None:
        others = _other_managers(member)
        if others and member.manager is not None and not member.agent.identity_holder:  # a clone leaves only itself
            try:
                async with asyncio.timeout(LEAVE_S):
                    await _resign_leadership(member.manager)
            except (ShoalError, TimeoutError) as error:
                log.warning(
                    "left the swarm without confirmation from the other managers error=%s", str(error) or "timed out"
                )

    async def _wipe_state(self, *, keep_logs: bool = True) -> None:
        await self._disk.run(files.remove, self._directory, logarchive.move_out if keep_logs else None)
        await self._disk.run(self._sealer.remove)


def _other_managers(member: SwarmMember) -> list[str]:
    return [addr for _, addr in member.remote_managers() if addr != member.state.advertise_addr]


def _availability_or_default(requested: str) -> str:
    if requested.lower() not in ("", "active", "pause", "drain"):
        raise InvalidArgument(f'invalid Availability: "{requested}"')
    return requested.lower() or "active"


async def _resign_leadership(manager: Manager) -> None:
    """On a slow link, the leader's first tries to hand over may fail."""
    while True:
        try:
            await manager.leave()
            return
        except Unavailable as error:
            log.info("failed to leave the Raft cluster, retrying reason=%s", error)
        await asyncio.sleep(LEAVE_PAUSE_S)
