"""Remembers which of the swarm's volumes a user has removed. A volume that is gone without such a record was lost."""

from api.types.base import Record
from api.types.volumeidentity import OLD_COPY_LABEL, VolumeIdentity
from worker.engine.database.records import Delete, Put, Records
from worker.engine.volumes.model import VolumeRecord

TABLE = "removed_volumes"
NAMES_MAX = 2000
IDENTITIES_MAX = 8


class Removed(Record, frozen=True, kw_only=True):
    identities: list[VolumeIdentity]
    removed_ns: int = 0


class Removals:
    def __init__(self, records: Records) -> None:
        self._records = records
        self._by_name: dict[str, Removed] = {}

    async def start_up(self) -> None:
        self._by_name = await self._records.all(TABLE, Removed)

    def of(self, name: str) -> list[VolumeIdentity]:
        return self._by_name[name].identities if name in self._by_name else []

    async def write(self, removal: Delete, record: VolumeRecord, now: int) -> None:
        """In one transaction with the removal of the volume's record."""
        if record.claim is None and (not record.generation or OLD_COPY_LABEL in record.labels):
            await self._records.write(removal)
            return
        entry = Removed(identities=[*self.of(record.name), record.identity][-IDENTITIES_MAX:], removed_ns=now)
        others = sorted(self._by_name.keys() - {record.name}, key=lambda name: self._by_name[name].removed_ns)
        expired = others[:-NAMES_MAX]
        await self._records.write(removal, Put(TABLE, record.name, entry), *(Delete(TABLE, name) for name in expired))
        self._by_name[record.name] = entry
        for name in expired:
            self._by_name.pop(name, None)
