"""Updates running containers when the host's name servers change, for instance because a VPN has started.

This module updates the containers' resolv.conf files, and tells the embedded DNS.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable

from base.supervise import OnFailure, TaskOwner
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns.files import follow_resolver, host_servers
from worker.engine.networks.model import SandboxRecord

log = logging.getLogger(__name__)

LOOK_S = 1.0
"""The files are links into other directories on many hosts, and replaced by renaming: polling is simpler than a watch,
and costs a few microseconds."""


class ResolverFiles:
    """The resolv.conf files of all running containers."""

    def __init__(
        self, config: NetworkConfig, sandboxes: Callable[[], Iterable[SandboxRecord]], changed: Callable[[], None]
    ) -> None:
        self._changed = changed
        self._config = config
        self._sandboxes = sandboxes
        self._owner = TaskOwner("resolver-files")

    def start(self) -> None:
        """Start watching. Call this after all sandboxes are known: the host's servers may have changed while no daemon
        was running."""
        self._owner.supervise(self._watch_servers, name="follow", on_failure=OnFailure.RESTART)

    async def close(self) -> None:
        await self._owner.close()

    async def _watch_servers(self) -> None:
        seen: tuple[str, str] | None = None
        while True:
            if (now := host_servers(self._config)) != seen:
                seen = now
                self._changed()
                self._write()
            await asyncio.sleep(LOOK_S)

    def _write(self) -> None:
        for record in list(self._sandboxes()):
            try:
                if follow_resolver(record, self._config):
                    log.info("name servers changed container=%s", record.container_id[:12])
            except OSError as error:
                log.warning("resolv.conf not written container=%s error=%s", record.container_id[:12], error)
