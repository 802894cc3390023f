"""Loads the code for the site's backup on demand. Workers and single hosts do without it."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from base import footprint
from daemon.config.settings import Config
from daemon.engine import Engine
from daemon.features.volumes.loader import SwarmVolumes
from daemon.swarm.images import SwarmImages

if TYPE_CHECKING:
    from daemon.site.api import SiteApi
    from daemon.site.host import Host
    from daemon.swarm.node import SwarmMember
    from manager.manager import Manager

LOOK_S: Final = 1.0


class Site:
    """One per daemon."""

    def __init__(
        self, engine: Engine, config: Config, images: SwarmImages, volumes: SwarmVolumes, manager: Callable[[], Manager]
    ) -> None:
        self._engine = engine
        self._config = config
        self._images = images
        self._volumes = volumes
        self._manager = manager
        self._restoring = asyncio.Lock()

    def _make_host(self) -> Host:
        from daemon.site.host import Host

        return Host(self._config.data_root, self._engine.store, self._images.source.fetch_pinned)

    async def run(self, member: SwarmMember) -> None:
        """A `daemon.swarm.node.MemberService`."""
        while True:
            await member.wait_until_manager()
            await asyncio.sleep(LOOK_S)
            manager = member.manager
            if manager is not None and manager.store.view().site_backup() is not None:
                await asyncio.to_thread(footprint.import_module, "daemon.site.backups")
                from daemon.site.backups import run_while_leading

                await run_while_leading(manager, self._make_host())

    async def api(self) -> SiteApi:
        """Raises NotInSwarm on a node that is no manager."""
        manager = self._manager()
        await asyncio.to_thread(footprint.import_module, "daemon.site.api")
        from daemon.site.api import SiteApi

        return SiteApi(manager, self._make_host(), await self._volumes.api(), self._restoring)
