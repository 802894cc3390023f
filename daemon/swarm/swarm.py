"""A node's way into swarms. What runs a swarm (managers, Raft, certificates, gRPC) is loaded when the node first has to
do with one: a host of its own starts sooner without it, and in less memory.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from api.errors import NotInSwarm
from api.server.backends import NOT_A_MANAGER, ControlBackend
from api.types.cluster import SwarmInit, SwarmJoin
from api.types.dispatch import AttachRequest, AttachResponse
from api.types.objects import NodeDescription
from api.types.system import SwarmInfo
from base import footprint
from base.clock import Clock
from daemon.config.settings import Config
from daemon.swarm.state import is_member

if TYPE_CHECKING:
    from daemon.swarm.membership import Membership
    from daemon.swarm.node import MemberService, SwarmMember
    from manager.events import Emit
    from manager.manager import Manager
    from worker.agent.clockskew import ClockSeen
    from worker.exec.controller import TaskEngine


class Swarm:
    """Satisfies `api.server.backends.ClusterBackend`."""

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
        """As `daemon.swarm.membership.Membership`."""
        self._parts = (config, engine, remove_tasks, description, clock, emit, services)
        self._directory = config.data_root / "swarm"
        self._membership: Membership | None = None
        self._loading = asyncio.Lock()
        self._up = asyncio.Event()

    async def start_up(self) -> None:
        """Come back to the swarm this node was in, if it was in any."""
        if self._directory.exists():
            await (await self._load()).start_up()
        self._up.set()

    async def announce_stop(self, *, host_ends: bool, is_restarting: bool) -> None:
        """So that the managers report no fault while this node restarts."""
        if self._membership is not None:
            await self._membership.announce_stop(host_ends=host_ends, is_restarting=is_restarting)

    async def close(self) -> None:
        if self._membership is not None:
            await self._membership.close()

    async def _load(self) -> Membership:
        async with self._loading:
            if self._membership is None:
                # In a thread: the API answers others meanwhile.
                await asyncio.to_thread(footprint.import_module, "daemon.swarm.membership")
                from daemon.swarm.membership import Membership

                self._membership = Membership(*self._parts)
        return self._membership

    @property
    def _member(self) -> SwarmMember | None:
        return self._membership.member if self._membership is not None else None

    def release_port(self, port: int) -> None:
        """See `PeerChannel.release_port`."""
        if self._member is not None:
            self._member.peers.release_port(port)

    def refresh_description(self) -> None:
        """Have the managers hear how this node describes itself now, by another session of the agent."""
        if self._member is not None:
            self._member.agent.reconnect()

    # --- for containers on the swarm's networks: satisfies `worker.engine.networks.overlay.attachments.Managers` ---

    @property
    def in_swarm(self) -> bool:
        """Also while the node is on its way back after a restart."""
        return is_member(self._directory)

    @property
    def connected(self) -> bool:
        """Whether this node has a session with a manager."""
        return self._member is not None and self._member.agent.connected

    async def attach(self, request: AttachRequest) -> AttachResponse:
        await self._up.wait()
        return await (await self._load()).attach(request)

    async def detach(self, ids: Sequence[str]) -> None:
        await self._up.wait()
        await (await self._load()).detach(ids)

    # --- what users ask -----------------------------------------------------------------------------------------

    def control(self) -> ControlBackend:
        return self.manager().control

    def manager(self) -> Manager:
        """This node's manager. Raises NotInSwarm, or Unavailable while it comes back."""
        if self._membership is None:
            raise NotInSwarm(NOT_A_MANAGER)
        return self._membership.manager()

    async def init(self, request: SwarmInit) -> str:
        return await (await self._load()).init(request)

    async def join(self, request: SwarmJoin) -> None:
        await (await self._load()).join(request)

    async def leave(self, *, force: bool) -> None:
        await (await self._load()).leave(force=force)

    async def unlock(self, unlock_key: str) -> None:
        await (await self._load()).unlock(unlock_key)

    async def store_lock(self) -> None:
        if self._member is not None:
            await self._member.store_lock()

    def clock(self) -> ClockSeen | None:
        """How this node's clock stands to the leading manager's; None while that is not known."""
        return self._member.agent.clock if self._member is not None else None

    def info(self) -> SwarmInfo:
        """The Swarm part of `docker info`."""
        return SwarmInfo(local_node_state="inactive") if self._membership is None else self._membership.info()
