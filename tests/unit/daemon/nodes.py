"""Hosts whose membership, manager, log and certificates are real, and whose containers are fake."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from api.types.cluster import SwarmJoin
from api.types.levels import LEVEL
from api.types.objects import NodeDescription
from base.clock import SystemClock
from daemon.config.settings import Config
from daemon.swarm.membership import Membership
from tests.unit.exec.engine import FakeEngine
from tests.unit.manager.swarm import Swarm, free_addr


class Node:
    """One host, whose daemon starts and ends."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.directory = root / "swarm"
        self.engine = FakeEngine()
        self.removed = 0

    async def _remove_tasks(self) -> None:
        self.removed += 1

    @asynccontextmanager
    async def up(self, advertise_addr: str = "") -> AsyncIterator[Membership]:
        """As `daemon.swarm.swarm.Swarm` does."""
        description = NodeDescription(hostname="host1", level=LEVEL)
        membership = Membership(
            Config(data_root=self.root, swarm_default_advertise_addr=advertise_addr),
            self.engine,
            self._remove_tasks,
            lambda: description,
            SystemClock(),
            lambda *_, **__: None,
        )
        try:
            if self.directory.exists():
                await membership.start_up()
            yield membership
        finally:
            await membership.close()


async def join_as_manager(membership: Membership, swarm: Swarm) -> str:
    token, addr = str((await swarm.first.control().get_cluster()).join_tokens.manager), free_addr()
    await membership.join(
        SwarmJoin(join_token=token, remote_addrs=[swarm.first.addr], listen_addr=addr, advertise_addr=addr)
    )
    return addr
