"""Image archives in today's shape: an OCI image layout (its spec 1.1) with Docker's manifest.json.

Readers take either description; both name the same blobs. Layers are written uncompressed, so each has the digest in
the image's configuration. An image that came with an index has its own manifest again, and its layers as they came.
Blocking.
"""

import tarfile
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from api.types.build import Attestation
from worker.engine.images.manifest import OCI_CONFIG, OCI_INDEX, OCI_MANIFEST
from worker.engine.images.model import LayerRecord
from worker.engine.images.originalindex import Origin, rebuild_attestations, rebuild_entry, rebuild_index
from worker.engine.images.platforms import parse_platform
from worker.engine.images.reference import Reference, digest_of
from worker.engine.images.save import SavedImage, layer_content, small_file, tar_header, whole_archive

_LAYER = "application/vnd.oci.image.layer.v1.tar"
_VERSION = {"imageLayoutVersion": "1.0.0"}


Attestations = Mapping[str, Sequence[Attestation]]
"""Statements about images, by the image's id."""


class MultiManifest(msgspec.Struct, frozen=True):
    """What a tag stands for that is more than an image: several platforms, or an image with statements."""

    images: Mapping[str, SavedImage]
    """By platform."""
    attestations: Attestations = msgspec.field(default_factory=dict)
    origin: Origin | None = None


def write_layout(
    images: Sequence[SavedImage], several: Mapping[Reference | None, MultiManifest] | None = None
) -> Iterator[bytes]:
    """The archive in pieces. Shared blobs are written once.

    `several`: for tags of `images` that stand for an index; None is for an image without a tag. Only the OCI layout has
    all of these, for manifest.json knows of no platforms.
    """
    return whole_archive(_write_archive(images, several or {}))


def _write_archive(images: Sequence[SavedImage], several: Mapping[Reference | None, MultiManifest]) -> Iterator[bytes]:
    written: set[str] = set()
    index: list[dict[str, Any]] = []
    entries: list[dict[str, Any]] = []
    repositories: dict[str, dict[str, str]] = {}
    for directory in ("blobs/", "blobs/sha256/"):
        yield tar_header(directory, 0, tarfile.DIRTYPE)
    for image in images:
        own = yield from _write_blobs(image, written)
        tags: Sequence[Reference | None] = image.references or (None,)
        for name in tags:
            described = own
            if name in several:
                named = [] if name is None else [name]
                described = yield from _write_platforms(several[name], named, written)
            index.append({**described, "annotations": _annotations_for(name)} if name is not None else described)
        layers = _describe_layers(image)
        entries.append(
            {
                "Config": _blob_path(image.id),
                "RepoTags": [one.familiar() for one in image.references] or None,
                "Layers": [_blob_path(layer["digest"]) for layer in layers],
                "LayerSources": {
                    record.diff_id: layer for (record, _), layer in zip(image.layers, layers, strict=True)
                },
                **({"Parent": image.parent} if image.parent else {}),
            }
        )
        for one in image.references:
            top = layers[-1]["digest"].removeprefix("sha256:") if layers else ""
            repositories.setdefault(one.familiar_name, {})[one.tag] = top
    described_by = {
        "index.json": {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": index},
        "manifest.json": entries,
        "oci-layout": _VERSION,
        **({"repositories": repositories} if repositories else {}),
    }
    for file, value in described_by.items():
        yield small_file(file, msgspec.json.encode(value))


def _write_platforms(
    several: MultiManifest, names: Sequence[Reference], written: set[str]
) -> Generator[bytes, None, dict[str, Any]]:
    """Write the images and their index; returns the descriptor of the index. `names`: of all these images."""
    manifests: list[Mapping[str, Any]] = []
    attached: list[Mapping[str, Any]] = []
    for platform, image in several.images.items():
        descriptor = yield from _write_blobs(image, written)
        digest, where = descriptor["digest"], parse_platform(platform)
        came = several.origin.images.get(image.id) if several.origin is not None else None
        manifests.append(rebuild_entry(came, digest, descriptor["size"], where))
        for more in rebuild_attestations(came, digest, names, where, several.attestations.get(image.id, ())):
            for raw in (*more.blobs.values(), more.manifest):
                yield from _write_document(OCI_MANIFEST, raw, written)
            attached.append(more.entry)
    raw, kind = rebuild_index(several.origin, [*manifests, *attached])
    return (yield from _write_document(kind, raw, written))


def _write_blobs(image: SavedImage, written: set[str]) -> Generator[bytes, None, dict[str, Any]]:
    """Write layers, configuration and manifest of an image; returns the descriptor of the manifest. `written`: the
    blobs that the archive has."""
    for described, (layer, blob) in zip(_describe_layers(image), image.layers, strict=True):
        if described["digest"] not in written:
            written.add(described["digest"])
            yield tar_header(_blob_path(described["digest"]), described["size"])
            yield from layer_content(layer, blob, as_stored=image.came is not None)
    config = yield from _write_document(OCI_CONFIG, image.raw, written)
    if image.came is not None:
        return (yield from _write_document(image.came.kind, image.came.raw, written))
    return (yield from _write_document(OCI_MANIFEST, _encode_manifest(config, _describe_layers(image)), written))


def described_manifest(image: str, config_size: int, layers: Sequence[LayerRecord]) -> dict[str, Any]:
    """The descriptor of the manifest that an archive of the image has."""
    raw = _encode_manifest(_make_descriptor(OCI_CONFIG, image, config_size), _describe_uncompressed(layers))
    return _make_descriptor(OCI_MANIFEST, digest_of(raw), len(raw))


def _encode_manifest(config: Mapping[str, Any], layers: Sequence[Mapping[str, Any]]) -> bytes:
    return msgspec.json.encode({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers})


def _write_document(kind: str, raw: bytes, written: set[str]) -> Generator[bytes, None, dict[str, Any]]:
    digest = digest_of(raw)
    if digest not in written:
        written.add(digest)
        yield small_file(_blob_path(digest), raw)
    return _make_descriptor(kind, digest, len(raw))


def _describe_layers(image: SavedImage) -> list[dict[str, Any]]:
    """The layers in the form that they have in the archive."""
    if image.came is not None:
        return [_make_descriptor(layer.mediaType, layer.digest, layer.size) for layer in image.came.layers]
    return _describe_uncompressed(layer for layer, _ in image.layers)


def _describe_uncompressed(layers: Iterable[LayerRecord]) -> list[dict[str, Any]]:
    return [_make_descriptor(_LAYER, layer.diff_id, layer.tar_size) for layer in layers]


def _blob_path(digest: str) -> str:
    return "blobs/" + digest.replace(":", "/")


def _make_descriptor(kind: str, digest: str, size: int) -> dict[str, Any]:
    return {"mediaType": kind, "digest": digest, "size": size}


def _annotations_for(name: Reference) -> dict[str, str]:
    return {"io.containerd.image.name": str(name), "org.opencontainers.image.ref.name": name.tag}
