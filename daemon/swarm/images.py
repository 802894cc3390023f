"""Image distribution in the daemon. The managers' part is loaded when the node becomes a member of a swarm."""

from collections.abc import Collection
from typing import TYPE_CHECKING

from api.errors import Unavailable
from api.server.backends import ImagePinner
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from base.supervise import TaskOwner
from daemon.config.settings import Config
from daemon.engine import Engine
from daemon.swarm.state import is_member
from worker.distribution.link import SwarmLink
from worker.distribution.replication import Replication
from worker.distribution.taskimages import TaskImageSource

if TYPE_CHECKING:
    from daemon.swarm.node import SwarmMember


class SwarmImages:
    """Satisfies `api.server.backends.ImagePinner`. One per daemon."""

    def __init__(self, engine: Engine, config: Config) -> None:
        self._engine = engine
        self._directory = config.data_root / "swarm"
        self.source = TaskImageSource(engine.store, engine.registries, pull_from_peers=config.pull_from_peers)
        self._replication = Replication(engine.store, self.source, config.image_policy)
        self._pins: ImagePinner | None = None
        engine.store.needed_by_services = self._pinned_images

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        from daemon.swarm.imagepins import ImagePins  # late: it imports the manager

        owner = TaskOwner("image-pins")
        self._pins = ImagePins(self._engine.store, self._engine.registries, member, owner)
        try:
            await self._replication.run(SwarmLink(member.identity.node_id, member.agent, member.peers))
        finally:
            self._pins = None
            await owner.close()

    async def pin(
        self,
        spec: ServiceSpec,
        before: Service | None,
        auth: str,
        *,
        local: bool = False,
        read_back: bool = False,
        scaling: bool = False,
    ) -> tuple[ServiceSpec, list[str]]:
        if self._pins is None:
            raise Unavailable("this manager is starting or stopping; try again in a moment")
        return await self._pins.pin(spec, before, auth, local=local, read_back=read_back, scaling=scaling)

    async def on_spec_stored(self, spec: ServiceSpec) -> None:
        if self._pins is not None:
            await self._pins.on_spec_stored(spec)

    async def needed_images(self) -> Collection[str]:
        """As `Replication.needed_images`; outside of a swarm, no image is needed."""
        return await self._replication.needed_images() if is_member(self._directory) else ()

    async def _pinned_images(self) -> Collection[str]:
        return await self._replication.pinned_images() if is_member(self._directory) else ()
