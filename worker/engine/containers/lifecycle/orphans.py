"""Processes and directories of containers without a record. The engine leaves them to an operator."""

from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from api.errors import InvalidArgument, NotFound
from base.ids import with_prefix
from worker.engine.containers.deps import Deps
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.files.sizes import tree_bytes


class Orphan(msgspec.Struct, frozen=True):
    """An unknown directory, process, or both."""

    id: str
    path: Path
    running: bool
    bytes: int
    """Size of the container's own files."""


class Orphans:
    """Filled by the restorer."""

    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs
        self.ids: set[str] = set()

    async def list(self) -> Sequence[Orphan]:
        """By id."""
        processes = set(await self._deps.runtime.known_ids()) if self.ids else set()
        return [
            await self._inspect_orphan(container_id, running=container_id in processes)
            for container_id in sorted(self.ids)
        ]

    async def _inspect_orphan(self, container_id: str, *, running: bool) -> Orphan:
        written = await self._deps.disk.run(tree_bytes, [self._deps.layout.upper(container_id)])
        return Orphan(container_id, self._deps.layout.directory(container_id), running, written)

    def resolve_ids(self, ids: Collection[str]) -> Sequence[str]:
        """Full ids for ids or prefixes of ids. Raises NotFound, InvalidArgument (ambiguous)."""
        chosen = []
        for container_id in ids:
            matches = with_prefix(container_id, self.ids)
            if not matches:
                raise NotFound(f"{container_id}: nothing unknown has this id")
            if len(matches) > 1:
                raise InvalidArgument(f"{container_id}: {len(matches)} ids begin so")
            chosen += matches
        return chosen

    async def remove(self, container_id: str) -> None:
        """End the process, and remove everything of the container except its volumes."""
        await self._deps.runtime.delete(container_id)
        await self._deps.networks.detach(container_id)
        await self._rootfs.remove(container_id)
        self.ids.discard(container_id)
