"""The agent: always in a session with a dispatcher, or on the way to the next one.

Tasks do not depend on the agent: the tasks run on while no manager can be reached, and the next session reports the
statuses since then.
"""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path

import grpc

from api.errors import ShoalError, Unavailable
from api.rpc.codes import IdentityInUse, NodeRemoved
from api.rpc.methods import Method
from api.types.dispatch import ManagerPeer, SessionMessage
from api.types.objects import NodeDescription, TaskStatus
from api.types.usage import NodeUsage
from api.types.volumeorders import VolumeOrders
from base.clock import Clock
from base.logsetup import add_context
from base.supervise import OnFailure, run_supervised
from worker.agent.clockskew import ClockSeen
from worker.agent.limits import ANNOUNCE_S, ASK_PAUSE_S, ASK_S, DESCRIBE_S
from worker.agent.managers import Search
from worker.agent.session import Session
from worker.agent.storage import AgentStorage
from worker.agent.tasks import TaskManager
from worker.agent.tunnels import AcceptPeer, TunnelClient
from worker.exec.controller import TaskEngine
from worker.exec.lease import Lease

log = logging.getLogger(__name__)

SessionCheck = Callable[[str, SessionMessage, Sequence[ManagerPeer]], Awaitable[None]]


class Agent:
    """One for each node of a swarm, managers included. `run` returns only when cancelled."""

    def __init__(
        self,
        *,
        node_id: str,
        description: Callable[[], NodeDescription],
        managers: Sequence[str],
        connect: Callable[[str], grpc.aio.Channel],
        engine: TaskEngine,
        directory: Path,
        clock: Clock,
        rng: random.Random,
        heard: Callable[[SessionMessage], None] = lambda message: None,
        usage: Callable[[], NodeUsage | None] = lambda: None,
        spare: Path | None = None,
        check: SessionCheck | None = None,
        accept_peer: AcceptPeer | None = None,
        lease_file: Path | None = None,
    ) -> None:
        """
        Args:
            managers: addresses (`host:port`) to begin with, until a dispatcher names the managers.
            connect: a channel to a manager with this node's identity (`ca.tls.open_channel`).
            directory: where worker.db is kept (`<data-root>/swarm`).
            heard: called with every session message; the daemon watches role and root certificate.
            usage: what this host uses now (`worker.agent.hoststats`).
            spare: a directory on another disk, for what a full disk refuses.
            check: called before a session message takes effect, with the dispatcher's address and, for the first
                message, the managers known so far. Raises a ShoalError to end the session.
        """
        self._node_id = node_id
        self._description = description
        self._seeds = list(managers)
        self._connect = connect
        self._rng = rng
        self._heard_by = heard
        self._usage = usage
        self._check = check
        self._storage = AgentStorage(directory, spare)
        self._clock = clock
        self._tasks = TaskManager(self._storage, engine, clock, Lease(lease_file or directory / "lease"))
        self.volume_orders: Callable[[VolumeOrders], None] = lambda orders: None
        """Called with the leader's orders in each session message."""
        self._tunnel_client = TunnelClient(connect, engine.reach, accept_peer)
        self._peers: list[ManagerPeer] = []
        self._peers_changed = asyncio.Event()
        self._session: Session | None = None
        self._connected_at = clock.monotonic()
        self._restart = asyncio.Event()
        self._away_s = 0
        self._is_restarting = False
        self.problem = ""
        """Why the last session ended, or did not begin; empty while one lives."""
        self.identity_holder = ""
        """The address of another host that runs as this node, if a dispatcher has said so since the last session."""
        self.is_removed = False
        """A manager has said so since the last session."""

    @property
    def managers(self) -> list[ManagerPeer]:
        """As the last session reported."""
        return list(self._peers)

    @property
    def connected(self) -> bool:
        """Whether a dispatcher has acknowledged a session that still lives."""
        return self._session is not None and bool(self._session.session_id)

    @property
    def disconnected_s(self) -> float:
        """For how long the node has had no session."""
        return 0.0 if self.connected else self._clock.monotonic() - self._connected_at

    @property
    def clock(self) -> ClockSeen | None:
        """The difference between this node's clock and the leading manager's; None until a manager has reported its
        time."""
        return self._session.clock if self._session is not None else None

    def statuses(self) -> dict[str, TaskStatus]:
        """The last recorded status of every task on this node."""
        return self._tasks.statuses()

    async def ask[Req, Resp](self, method: Method[Req, Resp], request: Req) -> Resp:
        """Call the leader by the present session, or by the next session. Raises the leader's error, and Unavailable
        without a response in time."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + ASK_S
        while True:
            try:
                if self._session is not None and self._session.session_id:
                    return await self._session.ask(method, request)
            except Unavailable as error:
                self.problem = self.problem or error.message
            if loop.time() >= deadline:
                raise Unavailable(f"no manager responds: {self.problem or 'there is no session'}")
            await asyncio.sleep(ASK_PAUSE_S)

    async def announce_stop(self, away_s: int, *, is_restarting: bool) -> None:
        """Tell the leader, if it responds soon, that this node will be away for at most `away_s`."""
        self._away_s = away_s
        # Exclusive tasks stop with their lease, so more time would only delay their successors.
        self._is_restarting = is_restarting and not self._tasks.needs_lease()
        if self._session is not None and self.connected:
            with suppress(TimeoutError):
                async with asyncio.timeout(ANNOUNCE_S):
                    await self._session.announce_stop(away_s, is_restarting=self._is_restarting)

    def reconnect(self) -> None:
        """End the present session and begin another, over a new channel (the node's identity changed)."""
        self._restart.set()

    async def run(self, ready: asyncio.Event | None = None) -> None:
        """
        Args:
            ready: set when the tasks from before a restart are taken up; a session may come much later.

        Cancellation: controllers end, containers run on.
        """
        add_context(node_id=self._node_id)
        try:
            # A disk that fails must not end the daemon, so opening is repeated until it works.
            await run_supervised(self._storage.open, name="agent/storage", on_failure=OnFailure.RESTART)
            self._peers = await self._storage.managers()
            await self._tasks.start_up()
            if ready is not None:
                ready.set()
            async with asyncio.TaskGroup() as group:
                group.create_task(
                    run_supervised(self._save_managers, name="agent/managers", on_failure=OnFailure.RESTART)
                )
                group.create_task(
                    run_supervised(self._stay_connected, name="agent/session", on_failure=OnFailure.RESTART)
                )
        finally:
            await self._tunnel_client.close()
            await self._tasks.close()
            await self._storage.close()

    async def _stay_connected(self) -> None:
        search, previous = Search(self._seeds, self._rng), ""
        logged: dict[str, str] = {}
        loop = asyncio.get_running_loop()
        while True:
            error, session_id = None, ""
            if addr := search.next([peer.addr for peer in self._peers], loop.time()):
                error, session_id = await self._run_session(addr, previous)
            search.record_attempt(error, loop.time(), had_session=bool(session_id))
            if session_id:
                previous, logged = session_id, {}
            if error is not None:
                if isinstance(error, NodeRemoved) and error.node_id == self._node_id:
                    self.is_removed = True
                    await self._tasks.retire_all()
                _log_end(addr, error, again=logged.get(addr) == error.message)
                logged[addr] = self.problem = error.message
                if isinstance(error, IdentityInUse):
                    self.identity_holder = error.holder
            if pause_s := search.pause_s():
                await asyncio.sleep(pause_s)

    async def _run_session(self, addr: str, previous: str) -> tuple[ShoalError | None, str]:
        """One session with one manager, from the channel's begin to the end. Returns the error that ended the session,
        and the session's id, if the manager has given an id.

        Args:
            previous: the id of the last session.
        """
        description = self._description()
        channel = self._connect(addr)

        async def on_message(message: SessionMessage) -> None:
            if self._check is not None:
                await self._check(addr, message, [] if session.session_id else self._peers)
            self._on_session_message(message)

        session: Session = Session(channel, self._tasks, on_message, self._rng, self._clock, self._usage)
        session.away_s, session.is_restarting = self._away_s, self._is_restarting
        self._session = session
        self._restart.clear()
        try:
            async with asyncio.TaskGroup() as group:
                restart = group.create_task(self._restart.wait())
                changed = group.create_task(self._wait_for_new_description(description))
                talk = group.create_task(_run_until_ended(session, description, previous))
                await asyncio.wait((restart, changed, talk), return_when=asyncio.FIRST_COMPLETED)
                for task in (restart, changed, talk):
                    task.cancel()
            return (None if talk.cancelled() else talk.result()), session.session_id
        finally:
            if session.session_id:
                self._connected_at = self._clock.monotonic()
            self._session = None
            await channel.close(None)

    async def _wait_for_new_description(self, description: NodeDescription) -> None:
        """Wait until the node's description differs from the session's."""
        while self._description() == description:
            await asyncio.sleep(DESCRIBE_S)

    def _on_session_message(self, message: SessionMessage) -> None:
        self.problem = self.identity_holder = ""
        self.is_removed = False
        self._tunnel_client.apply_orders(message.tunnels)
        if message.volumes is not None:
            self.volume_orders(message.volumes)
        if message.managers and message.managers != self._peers:
            self._peers = message.managers
            self._peers_changed.set()
        self._heard_by(message)

    async def _save_managers(self) -> None:
        while True:
            await self._peers_changed.wait()
            saving = self._peers
            await self._storage.save_managers(saving)
            if self._peers is saving:
                self._peers_changed.clear()


def _log_end(addr: str, error: ShoalError, *, again: bool) -> None:
    """Each new reason of a manager is logged once at INFO: a node that is cut off for hours should not fill the log."""
    level = logging.DEBUG if again else logging.INFO
    log.log(level, "session ended manager=%s error=%s", addr, error)


async def _run_until_ended(session: Session, description: NodeDescription, previous: str) -> ShoalError | None:
    try:
        await session.run(description, previous)
    except ShoalError as error:
        return error
    return None
