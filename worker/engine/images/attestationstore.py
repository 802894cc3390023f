"""Stores what a tag has besides its images: attestations, each predicate a blob, and the original index and manifests.
The name's record says which blobs these are."""

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from api.types.build import Attestation
from base.offload import Pool
from worker.engine.images.blobs import BlobStore
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.model import Index, ReferenceRecord, StatementRecord, platform_of
from worker.engine.images.originalindex import Origin, OriginalManifest, read_origin

log = logging.getLogger(__name__)


class TagTarget(msgspec.Struct, frozen=True):
    """All that a name stands for."""

    images: Mapping[str, str]
    """By platform."""
    attestations: Mapping[str, Sequence[Attestation]] = msgspec.field(default_factory=dict)
    """Attestations of builds on this host, by image."""
    origin: Origin | None = None

    @property
    def is_index(self) -> bool:
        """Whether a single manifest can't say it."""
        only = next(iter(self.images.values()))
        return (
            len(self.images) > 1
            or bool(self.attestations)
            or (self.origin is not None and self.origin.is_more_than(only))
        )

    def with_only(self, images: Collection[str]) -> TagTarget:
        remaining = {platform: image for platform, image in self.images.items() if image in images}
        return TagTarget(remaining, self.attestations, self.origin)

    def original_manifest_of(self, image: str) -> OriginalManifest | None:
        """The manifest that an image came with."""
        return self.origin.images.get(image) if self.origin is not None else None


class StatementStore(msgspec.Struct, frozen=True):
    blobs: BlobStore
    index: Index
    disk: Pool
    pin_count: Callable[[str], int]
    """Whether somebody still needs a blob."""
    discard: Callable[[Path], None]
    """Removes a file in the background."""

    async def write(
        self, pins: Ingestion, attestations: Mapping[str, Sequence[Attestation]]
    ) -> dict[str, tuple[StatementRecord, ...]]:
        """The records for a name. `attestations`: by image. The blobs are safe until the ingestion ends."""
        by_image: dict[str, tuple[StatementRecord, ...]] = {}
        for image, some in attestations.items():
            blobs = [await pins.put(attestation.predicate) for attestation in some]
            by_image[image] = tuple(
                StatementRecord(kind=attestation.kind, predicate=blob, file=attestation.file)
                for attestation, blob in zip(some, blobs, strict=True)
            )
        return by_image

    async def _read(self, statements: Mapping[str, Sequence[StatementRecord]]) -> dict[str, list[Attestation]]:
        by_image: dict[str, list[Attestation]] = {}
        for image, some in statements.items():
            for statement in some:
                try:
                    predicate = await self.disk.run(self.blobs.read, statement.predicate)
                except FileNotFoundError:  # an older release removes what it does not know
                    log.warning("attestation is missing image=%s kind=%s", image, statement.kind)
                    continue
                by_image.setdefault(image, []).append(Attestation(statement.kind, predicate, statement.file))
        return by_image

    async def load_tag_target(self, name: ReferenceRecord) -> TagTarget:
        """All that a name stands for."""
        own, documents = name.image, name.documents
        images = name.platforms or {str(platform_of(self.index.configs[own]).usual): own}
        origin = await self.disk.run(read_origin, documents, self.blobs.read) if documents else None
        return TagTarget(images, await self._read(name.statements), origin)

    def drop(self, old: Collection[str]) -> None:
        """Remove blobs of a name that changed or went (`Index.blobs_of`), unless another name has them, too."""
        for digest in old:
            if not self.pin_count(digest) and not self.index.needs_blob(digest):
                aside = self.blobs.set_aside(digest)
                if aside is not None:
                    self.discard(aside)
