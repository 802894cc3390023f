"""The documents that images came with: an index, the manifests that it names, and statements about the images. With
these, a push and an archive have the same index again, byte for byte. Reads blobs by a given function; no other I/O.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from api.types.build import Attestation
from worker.engine.images.attestations import Attached, attach, statements_in, subject_of
from worker.engine.images.manifest import (
    OCI_INDEX,
    OCI_MANIFEST,
    Descriptor,
    index_of,
    make_index_entry,
    parse_manifest,
)
from worker.engine.images.platforms import Platform
from worker.engine.images.reference import Reference


class OriginalManifest(msgspec.Struct, frozen=True):
    """The manifest that an image came with."""

    raw: bytes
    kind: str
    """The media type."""
    entry: Mapping[str, Any]
    """The manifest, as the index names it."""
    layers: Sequence[Descriptor]
    attestations: Sequence[Attached]

    def names(self, blobs: Sequence[tuple[str, int]]) -> bool:
        """Whether these are the layers of the manifest, by digest and size: a layer may be here in another
        compression."""
        return [(layer.digest, layer.size) for layer in self.layers] == list(blobs)


class Origin(msgspec.Struct, frozen=True):
    """An index, with the documents that are here."""

    raw: bytes
    kind: str
    entries: Sequence[Mapping[str, Any]]
    images: Mapping[str, OriginalManifest]
    """By image."""

    def is_more_than(self, image: str) -> bool:
        """Whether an index says more about the image than its manifest alone: there are statements, or the image is all
        that the index has."""
        came = self.images.get(image)
        return came is not None and (bool(came.attestations) or len(self.entries) == 1)


def read_origin(documents: Sequence[str], read: Callable[[str], bytes]) -> Origin | None:
    """The documents of a name (`ReferenceRecord.documents`); None if the index is not here. `read` raises
    FileNotFoundError: an older release removes blobs that it does not know."""
    here = set(documents)

    def find(digest: str) -> bytes | None:
        try:
            return read(digest) if digest in here else None
        except FileNotFoundError:
            return None

    raw = find(documents[0]) if documents else None
    if raw is None:
        return None
    index = parse_manifest(raw)
    entries = msgspec.json.decode(raw)["manifests"]
    by_image: dict[str, tuple[Mapping[str, Any], bytes]] = {}
    attestations: dict[str, list[Attached]] = {}
    for descriptor, named in zip(index.manifests, entries, strict=True):
        document = find(descriptor.digest)
        if document is None:
            continue
        if not (subject := subject_of(descriptor)):
            by_image[descriptor.digest] = named, document
            continue
        manifest = parse_manifest(document)
        parts = [*([manifest.config] if manifest.config is not None else []), *manifest.layers]
        blobs = {part.digest: blob for part in parts if (blob := find(part.digest)) is not None}
        if all(part.digest in blobs for part in parts):
            attestations.setdefault(subject, []).append(Attached(blobs, document, named))
    images: dict[str, OriginalManifest] = {}
    for digest, (named, document) in by_image.items():
        manifest = parse_manifest(document)
        if manifest.config is not None:
            kind = manifest.mediaType or OCI_MANIFEST
            images[manifest.config.digest] = OriginalManifest(
                document, kind, named, manifest.layers, attestations.get(digest, ())
            )
    return Origin(raw, index.mediaType or OCI_INDEX, entries, images)


def rebuild_entry(came: OriginalManifest | None, digest: str, size: int, platform: Platform) -> Mapping[str, Any]:
    """An index's entry for an image whose manifest has this digest: the original entry, if it names this manifest."""
    return (
        came.entry if came is not None and came.entry["digest"] == digest else make_index_entry(digest, size, platform)
    )


def rebuild_index(origin: Origin | None, entries: Sequence[Mapping[str, Any]]) -> tuple[bytes, str]:
    """An index of these entries, and its media type: the original index, if its entries are the same."""
    if origin is not None and {entry["digest"] for entry in entries} == {entry["digest"] for entry in origin.entries}:
        return origin.raw, origin.kind
    return index_of(entries), OCI_INDEX


def rebuild_attestations(
    came: OriginalManifest | None,
    digest: str,
    names: Sequence[Reference],
    platform: Platform,
    attestations: Sequence[Attestation],
) -> Sequence[Attached]:
    """The statements about an image whose manifest has this digest, as manifests. Statements that came with the image
    stay as they are, unless the image has another manifest now. `attestations`: statements of a build on this host."""
    if came is not None and came.attestations and came.entry["digest"] == digest:
        return came.attestations
    if came is not None and not attestations:
        attestations = [statement for attached in came.attestations for statement in statements_in(attached)]
    return [attach(digest, names, platform, attestations)] if attestations else ()
