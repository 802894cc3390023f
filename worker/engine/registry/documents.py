"""The documents that come along with an image of an index, for later pushes and archives; see
`images.originalindex`."""

import logging
from collections.abc import Sequence

import msgspec

from api.errors import InvalidArgument, ShoalError
from worker.engine.files import limits
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.manifest import Descriptor, parse_manifest
from worker.engine.registry.client import Repository

log = logging.getLogger(__name__)
_ATTACHED_MAX = 10
"""Manifests of statements about an image. BuildKit writes one."""


class Indexed(msgspec.Struct, frozen=True):
    """An image's entry in an index."""

    index: bytes
    manifest: bytes
    attached: Sequence[Descriptor]
    """Manifests of statements about the image."""


async def keep_documents(repository: Repository, ingestion: Ingestion, indexed: Indexed) -> Sequence[str]:
    """Keep the documents of an image; returns their blobs, the index first. An image is complete without its
    statements: those that the registry does not give are left out."""
    stored = [await ingestion.put(indexed.index), await ingestion.put(indexed.manifest)]
    remaining = limits.STATEMENTS_MAX
    for descriptor in indexed.attached[:_ATTACHED_MAX]:
        try:
            blobs, size = await _fetch_attestation_blobs(repository, ingestion, descriptor.digest, remaining)
            stored += blobs
            remaining -= size
        except ShoalError as error:
            log.warning("attestations of an image are left out manifest=%s reason=%s", descriptor.digest, error)
    return stored


async def _fetch_attestation_blobs(
    repository: Repository, ingestion: Ingestion, digest: str, remaining: int
) -> tuple[Sequence[str], int]:
    """The blobs of a manifest of statements, and their size. `remaining`: how large they may be."""
    raw, media_type, _ = await repository.manifest(digest)
    manifest = parse_manifest(raw, media_type)
    parts = [*([manifest.config] if manifest.config is not None else []), *manifest.layers]
    size = sum(part.size for part in parts)
    if size > remaining:
        raise InvalidArgument(f"the attestations of an image are larger than {limits.STATEMENTS_MAX} bytes")
    blobs = [await ingestion.put(await repository.small_blob(part.digest, part.size)) for part in parts]
    return [await ingestion.put(raw), *blobs], size
