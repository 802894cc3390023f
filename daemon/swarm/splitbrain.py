"""Guards against two swarms with one identity, after a new cluster is forced beside managers that still have a quorum.

`live_leader` is the check before a new cluster is forced. `SessionGuard` keeps a node with the swarm it was in.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from api.errors import Conflict, Unavailable
from api.types.dispatch import ManagerPeer, SessionMessage
from base.clock import Clock
from worker.agent.probe import Connect, probe_managers

if TYPE_CHECKING:
    from manager.manager import Manager

OVERRIDE_FILE = "allow-force-new-cluster"
"""In the swarm directory: lets the next `--force-new-cluster` pass. The docker CLI has no flag for that."""
STEP_DOWN_S = 2.5
"""By this time a leader that has just lost its quorum has stepped down, and its followers have noticed."""
LEADERLESS_S = 60.0
"""How long a worker waits for managers that answer but have no leader, before it follows a forced new cluster."""
STILL_LED = (
    "the swarm still has a leader, at {leader}: {command} would start a second swarm beside it. To repair this "
    "manager, let it join that swarm again instead. To start a second swarm anyway, {override}"
)


async def live_leader(addrs: Collection[str], connect: Connect) -> str:
    """The address of the leader of the managers at `addrs`; "" if none of them has a leader with a quorum."""
    if not any((await probe_managers(addrs, connect)).values()):
        return ""
    await asyncio.sleep(STEP_DOWN_S)
    return next(filter(None, (await probe_managers(addrs, connect)).values()), "")


async def check_force_new_cluster(directory: Path, others: Collection[str], connect: Connect) -> None:
    """Raises Conflict while the other managers have a leader, unless the override file exists. Consumes the file."""
    override = directory / OVERRIDE_FILE
    if override.exists():
        override.unlink()
    elif leader := await live_leader(others, connect):
        how = f"run `touch {override}` on this host and repeat the command"
        raise Conflict(STILL_LED.format(leader=leader, command="--force-new-cluster", override=how))


class SessionGuard:
    """Decides whether this node accepts assignments from a dispatcher."""

    def __init__(self, node_id: str, manager: Callable[[], Manager | None], connect: Connect, clock: Clock) -> None:
        """`manager`: this node's manager, if one runs."""
        self._node_id = node_id
        self._manager = manager
        self._connect = connect
        self._clock = clock
        self._leaderless_since: float | None = None

    async def check(self, addr: str, message: SessionMessage, known: Sequence[ManagerPeer]) -> None:
        """Raises Unavailable if the dispatcher at `addr` leads another swarm than this node's.

        Args:
            known: the managers that the node knew before this session; empty for a session's later messages.
        """
        manager = self._manager()
        if manager is None:
            await self._check_as_worker(addr, message, known)
        elif all(peer.node_id != self._node_id for peer in message.managers) and manager.holds_membership():
            raise Unavailable(f"the manager at {addr} demoted this node without the agreement of the other managers")
        elif manager.is_outsider(addr):
            raise Unavailable(f"the manager at {addr} was removed from this swarm by --force-new-cluster")

    async def _check_as_worker(self, addr: str, message: SessionMessage, known: Sequence[ManagerPeer]) -> None:
        """If a majority of the known managers has gone at once, they must really have stopped being managers."""
        listed = {peer.node_id for peer in message.managers}
        dropped = [peer.addr for peer in known if peer.node_id not in listed and peer.addr != addr]
        if len(dropped) > len(known) // 2:
            ours = {addr, *(peer.addr for peer in message.managers)}
            answers = await probe_managers(set(dropped) - ours, self._connect)
            leaders = [leader for leader in answers.values() if leader not in ours]
            now = self._clock.monotonic()
            if any(leaders) or self._leaderless_since is None:
                self._leaderless_since = now
            if leaders and now - self._leaderless_since < LEADERLESS_S:
                raise Unavailable(f"the manager at {addr} forced a new cluster, but this node's managers still run")
        self._leaderless_since = None
