"""Images and writable layers of a dockerd with containerd's image store (snapshotter `overlayfs`). Blocking.

dockerd calls such an image by the digest of its manifest or index; here, as everywhere else, an image's id is the
digest of its configuration.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path

from api.errors import InvalidArgument, NotFound
from cli.host.dockerimport.boltfile import Bucket, parse_file
from cli.host.dockerimport.files import each_of, hex_digits, read_content
from cli.host.dockerimport.layers import Layer
from cli.host.dockerimport.source import Image, Skipped
from worker.engine.files import limits
from worker.engine.images.manifest import Manifest, choose_platform, parse_manifest
from worker.engine.images.model import parse_config
from worker.engine.images.platforms import HOST
from worker.engine.images.reference import parse as parse_reference

DRIVER = "overlayfs"
_NAMESPACE = b"moby"
_VERSION = b"v1"
_ID_BYTES = 10


class Containerd:
    """Satisfies `dataroot.Store`."""

    def __init__(self, root: Path) -> None:
        """`root`: containerd's own root."""
        self._blobs = root / "io.containerd.content.v1.content/blobs/sha256"
        self._names = root / "io.containerd.metadata.v1.bolt/meta.db"
        self._snapshots = root / f"io.containerd.snapshotter.v1.{DRIVER}"
        self._manifests: dict[str, Manifest] = {}
        """By image."""

    @cached_property
    def _moby(self) -> Bucket:
        try:
            return parse_file(read_content(self._names)).at(_VERSION, _NAMESPACE)
        except FileNotFoundError:
            return Bucket()

    @property
    def there(self) -> bool:
        """Whether the store has images. Damage is reported by their reading."""
        try:
            return any(True for _ in self._moby.at(b"images").buckets())
        except InvalidArgument:
            return True

    def images(self, left: list[Skipped]) -> Sequence[Image]:
        named: dict[str, list[str]] = {}
        try:
            for name, record in self._moby.at(b"images").buckets():
                digest = dict(record.at(b"target").values()).get(b"digest", b"").decode(errors="replace")
                named.setdefault(digest, []).append(name.decode(errors="replace"))
        except InvalidArgument as error:
            left.append(Skipped("image", "meta.db", f"failed to read the image names: {error}", damaged=True))
        return each_of("image", sorted(named), lambda digest: self._read_image(digest, named[digest]), left)

    def _read_image(self, digest: str, names: Sequence[str]) -> Image:
        manifest = parse_manifest(self._read_blob(digest))
        if manifest.is_index:
            here = [descriptor for descriptor in manifest.manifests if self._blob_path(descriptor.digest).exists()]
            manifest = parse_manifest(self._read_blob(choose_platform(here, HOST).digest))
        if manifest.config is None:
            raise InvalidArgument("an index within an index")
        raw = self._read_blob(manifest.config.digest)
        tags = [parse_reference(name).tagged().familiar() for name in sorted(names) if "@" not in name]
        image = Image(
            id=manifest.config.digest,
            config=raw,
            diff_ids=tuple(parse_config(raw).rootfs.diff_ids),
            tags=tags,
            called=digest,
        )
        self._manifests[image.id] = manifest
        return image

    def layers(self, image: Image) -> list[Layer]:
        return [Blob(self._blob_path(layer.digest)) for layer in self._manifests[image.id].layers]

    def upper(self, container: str) -> Path:
        known = self._moby.at(b"snapshots", DRIVER.encode(), hex_digits(container).encode())
        name = dict(known.values()).get(b"name", b"")
        bucket = parse_file(read_content(self._snapshots / "metadata.db")).at(_VERSION, b"snapshots", name)
        number = dict(bucket.values()).get(b"id", b"")
        if not number:
            raise NotFound("containerd has no snapshot for it")
        return self._snapshots / "snapshots" / str(decode_varint(number)) / "fs"

    def _blob_path(self, digest: str) -> Path:
        return self._blobs / hex_digits(digest.removeprefix("sha256:"))

    def _read_blob(self, digest: str) -> bytes:
        return read_content(self._blob_path(digest))


class Blob:
    """A pulled layer, maybe compressed. Satisfies `layers.Layer`."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def size(self) -> int:
        try:
            return self._path.stat().st_size
        except OSError as error:
            raise InvalidArgument(f"failed to read a layer: {error}") from None

    def archive(self) -> Iterator[bytes]:
        try:
            with open(self._path, "rb") as file:
                while data := file.read(limits.CHUNK):
                    yield data
        except OSError as error:
            raise InvalidArgument(f"failed to read a layer: {error}") from None


def decode_varint(data: bytes) -> int:
    """Seven bits a byte, the lowest first."""
    value = 0
    for position, byte in enumerate(data[:_ID_BYTES]):
        value |= (byte & 0x7F) << 7 * position
        if byte < 0x80:
            break
    return value
