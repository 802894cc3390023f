"""Loads the code for copies of volumes on demand. It imports gRPC, which a single host does without."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from base import footprint
from base.supervise import TaskOwner
from daemon.config.settings import Config
from daemon.engine import Engine
from daemon.swarm.state import is_member
from worker.exec.images import ImageApi, TaskImages

if TYPE_CHECKING:
    from daemon.features.volumes.api import VolumeApi
    from daemon.swarm.node import SwarmMember
    from manager.manager import Manager
    from worker.volumes.node import NodeVolumes


class SwarmVolumes:
    """One per daemon."""

    def __init__(self, engine: Engine, config: Config, images: ImageApi, manager: Callable[[], Manager]) -> None:
        self._engine = engine
        self._config = config
        self._images = TaskImages(images)
        self._manager = manager
        self._frozen = config.exec_root / "frozen"
        self._owner = TaskOwner("volume-copies")
        self._node: NodeVolumes | None = None
        self._member: SwarmMember | None = None

    async def start_up(self) -> None:
        """Before the swarm starts: a task that a dead daemon left paused runs again."""
        if _has_entries(self._frozen):
            await self._ensure_loaded().local.thaw_leftovers()
        self.clean_up(in_swarm=is_member(self._config.data_root / "swarm"))

    def clean_up(self, *, in_swarm: bool) -> None:
        """Remove unused copies in the background, which may take long."""
        if _has_entries(self._engine.volumes.root / ".copies"):
            self._owner.spawn(self._ensure_loaded().clean_up(in_swarm=in_swarm), name="clean-up")

    async def close(self) -> None:
        await self._owner.close()

    def _ensure_loaded(self) -> NodeVolumes:
        from worker.distribution.local import has_image_or_name
        from worker.volumes import programs
        from worker.volumes.local import LocalVolumes
        from worker.volumes.node import NodeVolumes

        if self._node is None:
            engine = self._engine
            programs.cgroup = engine.reserve.cgroup_of_copies
            local = LocalVolumes(engine.volumes, engine.containers, engine.runtime, self._frozen)
            self._node = NodeVolumes(
                local, self._config.data_root / "restic", lambda image: has_image_or_name(engine.store.index, image)
            )
        return self._node

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        from worker.volumes.agent import VolumeAgent

        self._member = member
        agent = VolumeAgent(
            member.identity.node_id, self._ensure_loaded(), member.agent, member.peers, self._images.ensure_for_task
        )
        try:
            await agent.run()
        finally:
            self._member = None

    async def api(self) -> VolumeApi:
        await asyncio.to_thread(footprint.import_module, "daemon.features.volumes.api")
        from daemon.features.volumes.api import VolumeApi

        return VolumeApi(self._ensure_loaded(), self._member, self._manager)


def _has_entries(directory: Path) -> bool:
    return next(directory.glob("*"), None) is not None
