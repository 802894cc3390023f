"""Lost records and unknown containers of this host, for `shoal recover` and `shoal doctor`."""

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import Path

from api.server.routers.recovery import Losses, Rebuilt, UnknownContainer
from daemon.engine import Engine
from worker.engine.database.mirror import Mirror
from worker.engine.database.recovery import last_recovery

DATABASE_DIRECTORIES = ("", "plugins", "swarm")
"""Directories of the data root with records."""


class Recovery:
    """Satisfies `api.server.routers.recovery.RecoveryBackend`."""

    def __init__(self, data_root: Path, engine: Engine) -> None:
        self._data_root = data_root
        self._engine = engine

    async def losses(self) -> Losses:
        rebuilt = await asyncio.to_thread(lambda: list(_find_rebuilt_databases(self._data_root)))
        unknown_containers = await self._engine.containers.unknown.list()
        unknown = [
            UnknownContainer(
                id=container.id, path=str(container.path), running=container.running, bytes=container.bytes
            )
            for container in unknown_containers
        ]
        return Losses(rebuilt=rebuilt, unknown=unknown)

    async def remove_unknown(self, ids: Sequence[str], *, everything: bool) -> Losses:
        unknown = self._engine.containers.unknown
        chosen = sorted(unknown.ids) if everything else unknown.resolve_ids(ids)
        before = await self.losses()
        for container_id in chosen:
            await unknown.remove(container_id)
        if everything:
            await self._engine.accept_record_loss()
        return before


def _find_rebuilt_databases(data_root: Path) -> Iterator[Rebuilt]:
    for directory in DATABASE_DIRECTORIES:
        recovery = last_recovery(Mirror(data_root / directory / "records"))
        if recovery is not None:
            yield Rebuilt(
                file=recovery.file,
                at=recovery.at,
                reason=recovery.reason,
                kept=recovery.kept if Path(recovery.kept).is_file() else "",
                found=sum(recovery.found.values()),
                whole=recovery.whole,
            )
