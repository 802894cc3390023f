"""Image archives, docker-archive (`docker save`) and OCI layout: from members to images. Pure.

An archive is read once, from front to back. By then every file of the archive is a blob, so nothing large is in memory.
Source: v1.24 "Image tarball format"; OCI image-layout spec 1.1.
"""

import posixpath
from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from worker.engine.files import limits
from worker.engine.files.compression import LayerReader
from worker.engine.files.extract import clean_path
from worker.engine.files.tarstream import BLOCK, FILE, HARD_LINK, SYMLINK, Member, TarReader
from worker.engine.images import documents, reference
from worker.engine.images.attestations import subject_of
from worker.engine.images.blobs import BlobWriter
from worker.engine.images.manifest import (
    DOCKER_LIST,
    OCI_INDEX,
    Descriptor,
    Manifest,
    choose_platform,
    parse_manifest,
)
from worker.engine.images.platforms import HOST
from worker.engine.images.reference import Reference

_NAME_ANNOTATIONS = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
_LINKS_MAX = 8


class Part(msgspec.Struct, frozen=True):
    """A file of an archive, kept as a blob."""

    digest: str
    size: int


class OmittedLayer(msgspec.Struct, frozen=True):
    """A layer whose file the archive lacks. Tools leave out the layers that the daemon has already."""

    name: str


class ArchivedImage(msgspec.Struct, frozen=True):
    """An image of an archive."""

    config: bytes
    layers: tuple[Part | OmittedLayer, ...]
    """Lowest first; each may be compressed."""
    references: tuple[Reference, ...]
    parent: str = ""
    """The id of the parent image."""
    platform: str = ""
    """In an index for several platforms; images of one index follow each other, with the same names."""
    index: str = ""
    """The digest of this index."""
    documents: tuple[str, ...] = ()
    """The blobs of what an index says about the image, the index first; see `origins`."""


class _ManifestEntry(msgspec.Struct, kw_only=True):
    """An item of manifest.json."""

    config: str = msgspec.field(name="Config")
    layers: list[str] = msgspec.field(name="Layers", default=[])
    repo_tags: list[str] = msgspec.field(name="RepoTags", default=[])
    parent: str = msgspec.field(name="Parent", default="")


class ArchiveReader:
    """Takes an archive apart during its arrival. Blocking.

    After `members` has given a file, `copy` reads the file. The caller fills `parts`; links are kept here.
    """

    def __init__(self, source: LayerReader) -> None:
        self._tar = TarReader(source)
        self._members = iter(self._tar)
        self._count = 0
        self.links: dict[str, str] = {}

    def next_file(self) -> tuple[str, Member] | None:
        """Clean path and header of the next file; None after the last."""
        for member in self._members:
            self._count += 1
            if self._count > limits.ARCHIVE_MEMBERS_MAX:
                raise InvalidArgument(f"image archive has more than {limits.ARCHIVE_MEMBERS_MAX} members")
            path = clean_path(member.name, member.name)
            if member.kind == FILE:
                return path, member
            if member.kind == HARD_LINK:
                self.links[path] = clean_path(member.link, member.name)
            elif member.kind == SYMLINK:
                target = posixpath.join(posixpath.dirname(path), member.link)
                self.links[path] = clean_path(target, member.name)
        return None

    def copy(self, writer: BlobWriter) -> bool:
        """Copy the file's content; returns whether the file may be a layer."""
        first = b""
        while data := self._tar.read(limits.CHUNK):
            first = first or data[:BLOCK]
            writer.write(data)
        return writer.size >= BLOCK // 8 and first[:1] not in (b"{", b"[")


class Archive:
    """The images of an archive after its arrival."""

    def __init__(self, parts: Mapping[str, Part], links: Mapping[str, str], read: Callable[[str], bytes]) -> None:
        """`read` gives the content of a small part by digest."""
        self._parts = parts
        self._links = links
        self._read_blob = read
        self._read_bytes = 0

    def _find_member(self, name: str) -> Part | None:
        path = clean_path(name, name)
        for _ in range(_LINKS_MAX):
            part = self._parts.get(path)
            if part is not None or path not in self._links:
                return part
            path = self._links[path]
        raise InvalidArgument(f"invalid image archive: too many links at {name!r}")

    def _get_member(self, name: str) -> Part:
        part = self._find_member(name)
        if part is None:
            raise missing_member_error(name)
        return part

    def _find_layer(self, name: str) -> Part | OmittedLayer:
        return self._find_member(name) or OmittedLayer(name)

    def _read(self, name: str) -> bytes:
        part = self._get_member(name)
        if part.size > limits.METADATA_MEMBER_MAX:
            raise InvalidArgument(f"invalid image archive: {name!r} is larger than {limits.METADATA_MEMBER_MAX}")
        self._read_bytes += part.size
        if self._read_bytes > limits.METADATA_MAX:  # a few bytes may name the same large member again and again
            raise InvalidArgument(
                f"invalid image archive: its configurations and manifests have more than {limits.METADATA_MAX} bytes"
            )
        return self._read_blob(part.digest)

    def images(self) -> Iterator[ArchivedImage]:
        """Every image of the archive. Raises InvalidArgument for any other format."""
        docker, oci = self._find_member("manifest.json") is not None, self._find_member("index.json") is not None
        if not docker and not oci:
            raise InvalidArgument("invalid image archive: it has neither manifest.json nor index.json")
        if not docker or (oci and self._has_platforms()):
            yield from self._oci_images()
        else:
            yield from self._docker_images()

    def _has_platforms(self) -> bool:
        """Whether index.json names an image for several platforms, of which manifest.json has only one."""
        return any(entry.mediaType in (OCI_INDEX, DOCKER_LIST) for entry in self._read_top_index())

    def _read_top_index(self) -> Sequence[Descriptor]:
        return parse_manifest(self._read("index.json")).manifests

    def _docker_images(self) -> Iterator[ArchivedImage]:
        what = "image archive: manifest.json"
        for entry in documents.decode(self._read("manifest.json"), list[_ManifestEntry], what):
            references = tuple(reference.parse(text).tagged() for text in entry.repo_tags)
            layers = tuple(map(self._find_layer, entry.layers))
            yield ArchivedImage(self._read(entry.config), layers, references, entry.parent)

    def _blob_path(self, digest: str) -> str:
        return "blobs/sha256/" + digest.removeprefix("sha256:")

    def _oci_images(self) -> Iterator[ArchivedImage]:
        for descriptor in self._read_top_index():
            names = _annotated_names(descriptor)
            top = self._blob_path(descriptor.digest)
            manifest = parse_manifest(self._read(top))
            if not manifest.is_index:
                yield self._oci_image(manifest, names)
                continue
            here = [
                entry for entry in manifest.manifests if self._find_member(self._blob_path(entry.digest)) is not None
            ]
            images = [entry for entry in here if entry.platform is not None and entry.platform.os == "linux"]
            if len(images) < 2:
                chosen = images[0] if images else choose_platform(here, HOST)
                image = self._oci_image(parse_manifest(self._read(self._blob_path(chosen.digest))), names)
                yield replace(image, documents=self._list_documents(top, here, chosen))
                continue
            for entry in images:
                assert entry.platform is not None, "the others were left out"
                platform = entry.platform.usual
                image = self._oci_image(parse_manifest(self._read(self._blob_path(entry.digest))), names)
                documents = self._list_documents(top, here, entry)
                yield replace(image, platform=str(platform), index=descriptor.digest, documents=documents)

    def _list_documents(self, index: str, here: Sequence[Descriptor], image: Descriptor) -> tuple[str, ...]:
        """See `ArchivedImage.documents`. `here`: what the index names and the archive has."""
        documents, remaining = (
            [self._get_member(index), self._get_member(self._blob_path(image.digest))],
            limits.STATEMENTS_MAX,
        )
        for descriptor in here:
            if subject_of(descriptor) == image.digest:
                manifest = parse_manifest(self._read(self._blob_path(descriptor.digest)))
                parts = [descriptor, *([manifest.config] if manifest.config is not None else []), *manifest.layers]
                files = [
                    file for part in parts if (file := self._find_member(self._blob_path(part.digest))) is not None
                ]
                remaining -= sum(file.size for file in files)
                documents += files if remaining >= 0 else []
        return tuple(part.digest for part in documents)

    def _oci_image(self, manifest: Manifest, references: tuple[Reference, ...]) -> ArchivedImage:
        if manifest.config is None:
            raise InvalidArgument("invalid image archive: an index within an index")
        layers = tuple(self._find_layer(self._blob_path(layer.digest)) for layer in manifest.layers)
        return ArchivedImage(self._read(self._blob_path(manifest.config.digest)), layers, references)


def missing_member_error(name: str) -> InvalidArgument:
    return InvalidArgument(f"invalid image archive: {name!r} is missing")


def _annotated_names(descriptor: Descriptor) -> tuple[Reference, ...]:
    for key in _NAME_ANNOTATIONS:
        text = (descriptor.annotations or {}).get(key, "")
        # `ref.name` may hold a bare tag, without a repository: no name for an image.
        if text and (key == _NAME_ANNOTATIONS[0] or ":" in text or "/" in text):
            return (reference.parse(text).tagged(),)
    return ()
