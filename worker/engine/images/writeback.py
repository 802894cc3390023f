"""The records of images. Records of build steps wait until the build ends, or until somebody needs the step's image: no
step has to wait for the disk.

Invariants: a record is written after its files are on disk, and after the record of its parent image.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable

from worker.engine.database.records import Delete, Put, Records
from worker.engine.images.model import IMAGES, ImageRecord


class Writeback:
    """The image store's way to the records. Its callers write one after the other."""

    def __init__(self, records: Records, sync: Callable[[], Awaitable[None]]) -> None:
        """`sync` puts all files of images on disk."""
        self._records = records
        self._sync = sync
        self._waiting: dict[str, tuple[ImageRecord, tuple[Put, ...]]] = {}

    @property
    def waiting(self) -> Collection[str]:
        """The images without a written record. A crash loses them, and the next start removes their files."""
        return tuple(self._waiting)

    def defer(self, image: ImageRecord, *others: Put) -> None:
        """Keep an image's records until `write` or `flush_records` needs them."""
        self._waiting[image.id] = image, (Put(IMAGES, image.id, image), *others)

    async def write(self, *changes: Put | Delete, deferrable: bool = False) -> None:
        """Make all changes in a single transaction, together with waiting records of the changed images; or none, and
        raise Internal or OSError. `deferrable`: see `Records.write`."""
        changed = [change.value for change in changes if isinstance(change, Put)]
        images = [record for record in changed if isinstance(record, ImageRecord)]
        await self.flush_records(
            [name for record in images for name in (record.id, record.parent)], *changes, deferrable=deferrable
        )
        for change in changes:
            if change.table == IMAGES and isinstance(change, Delete):
                self._waiting.pop(change.key, None)

    async def flush_records(
        self, images: Iterable[str], *changes: Put | Delete, synced: bool = False, deferrable: bool = False
    ) -> None:
        """Write the waiting records of `images`, and `changes` after them. `synced`: the files are on disk."""
        due: dict[str, tuple[Put, ...]] = {}
        for name in images:
            while name in self._waiting and name not in due:
                record, due[name] = self._waiting[name]
                name = record.parent
        if due and not synced:
            await self._sync()
        records = [record for entry in due.values() for record in entry]
        if records or changes:
            await self._records.write(*records, *changes, deferrable=deferrable)
        for name in due:
            self._waiting.pop(name, None)
