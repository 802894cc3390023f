"""Copies that are not volumes yet, in `<data-root>/volumes/.copies/ID/`, from where a rename installs them.

A copy has two sides, `a` and `b`. `complete.json` names the side that is consistent and on disk. A standby is refreshed
on the other side, so it has a complete copy at every moment.
"""

import asyncio
import logging
import re
import socket
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec

from api.errors import Conflict, InvalidArgument
from api.rules.volumes.volumenames import old_copy_name
from api.types.base import Record
from api.types.volumeidentity import OLD_COPY_LABEL
from api.types.volumepeers import VolumeInfo
from base import decoding, faultpoint
from base.atomicfile import sync_directory, write_durably
from base.hostsocket import DOCKER
from base.locks import KeyedLocks
from base.supervise import to_its_end
from worker.engine.files.tree import remove_tree
from worker.engine.volumes.model import VolumeRecord
from worker.engine.volumes.store import VolumeStore

log = logging.getLogger(__name__)

DIRECTORY = ".copies"
COMPLETE = "complete.json"
STANDBY = "standby-"
TEMPORARY = ("backup-", "restore-")
"""The copies of backups and restores. No order names them."""
_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,200}")


class Complete(Record, frozen=True, kw_only=True):
    side: str
    volumes: list[VolumeInfo]
    taken_at: int = 0
    freeze_ns: int = 0
    generation: int = 0
    """Of the set when the copy was made."""
    checked: bool = False
    """The checksums of both sides agreed."""
    digests: dict[str, str] = {}
    """By volume, as `Summary.digest`."""
    repaired: str = ""
    """A difference that a check found while the copy was made."""


class Copies:
    def __init__(self, store: VolumeStore) -> None:
        self._store = store
        self._root = store.root / DIRECTORY
        self.locks = KeyedLocks()
        """By copy ID. Every user of a copy holds its lock."""

    def ids(self) -> list[str]:
        return sorted(path.name for path in self._root.glob("*") if _ID.fullmatch(path.name))

    def side_directory(self, copy_id: str, side: str = "a") -> Path:
        if not _ID.fullmatch(copy_id) or side not in ("a", "b"):
            raise InvalidArgument(f"invalid copy name {copy_id!r}")
        self._root.mkdir(mode=0o700, exist_ok=True)
        return self._root / copy_id / side

    @asynccontextmanager
    async def temporary_directory(self, copy_id: str) -> AsyncIterator[Path]:
        async with self.locks.of(copy_id):
            try:
                directory = self.side_directory(copy_id)
                directory.mkdir(mode=0o700, parents=True, exist_ok=True)
                yield directory
            finally:
                await to_its_end(self.remove(copy_id))

    def complete(self, copy_id: str) -> Complete | None:
        try:
            return decoding.from_json(self._marker_path(copy_id).read_bytes(), Complete)
        except FileNotFoundError:
            return None
        except msgspec.DecodeError as error:
            raise Conflict(f"{self._marker_path(copy_id)} is damaged: {error}") from None

    def _marker_path(self, copy_id: str) -> Path:
        return self.side_directory(copy_id).with_name(COMPLETE)

    async def mark_complete(self, copy_id: str, complete: Complete) -> None:
        """The side must be on disk already."""
        await to_its_end(asyncio.to_thread(write_durably, self._marker_path(copy_id), msgspec.json.encode(complete)))
        faultpoint.reach("copy.complete")

    def require_free_names(self, names: Collection[str], generation: int, *, is_restore: bool = False) -> None:
        """`is_restore`: the names are not those of a service's volumes, so adopting one would replace its data."""
        for name in names:
            if (record := self._store.find(name)) is not None and record.generation != generation:
                otherwise = "If it is the right data, shoal volume adopt makes it the service's"
                raise Conflict(
                    f"node {socket.gethostname()} has another volume named {name}, which is never overwritten. "
                    f"Look at its content. If it is outdated, run {DOCKER} volume rm {name} on that node, "
                    "and try again. " + ("To keep it, choose another name with --to" if is_restore else otherwise)
                )

    async def install(self, copy_id: str, complete: Complete, generation: int, *, as_old: bool = False) -> None:
        """Make volumes of a complete copy. Idempotent. `as_old`: under other names, for a copy that nobody wants."""
        for volume in complete.volumes:
            name, labels = volume.name, volume.labels
            if as_old:
                name, labels = old_copy_name(name, complete.taken_at, "standby"), {OLD_COPY_LABEL: name}
                log.warning("a standby copy is no longer refreshed, and is kept as a volume volume=%s", name)
            record = VolumeRecord(name=name, labels=labels, created_ns=volume.created_ns, generation=generation)
            await to_its_end(self._store.install(record, self.side_directory(copy_id, complete.side) / volume.name))
        await self._mark_incomplete(copy_id)

    async def _mark_incomplete(self, copy_id: str) -> None:
        marker = self._marker_path(copy_id)
        if marker.exists():
            marker.unlink()
            await to_its_end(asyncio.to_thread(sync_directory, marker.parent))

    async def remove(self, copy_id: str) -> None:
        await self._mark_incomplete(copy_id)
        await to_its_end(asyncio.to_thread(remove_tree, self._root / copy_id))

    async def retire_unused(self, copy_id: str) -> None:
        """For a copy that no order names. A complete standby copy may be the last one, so it becomes volumes."""
        complete = self.complete(copy_id) if copy_id.startswith(STANDBY) else None
        if complete is not None:
            await self.install(copy_id, complete, complete.taken_at, as_old=True)
        await self.remove(copy_id)
