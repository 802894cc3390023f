"""What a backup and a restore use of this host: a directory to work in, and the image store."""

import asyncio
import hashlib
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from io import BufferedReader
from pathlib import Path

from api.errors import Conflict, Internal, NotFound
from api.types.volumeorders import Fingerprint
from base.supervise import to_its_end
from daemon.site.state import Build
from worker.distribution.local import has_image
from worker.engine.files.root import Root
from worker.engine.files.tree import remove_tree
from worker.engine.images import reference
from worker.engine.images.model import parse_config
from worker.engine.images.store import ImageStore
from worker.volumes import secretfiles


class HasSecretFile(Conflict):
    """A build has the site's key, or the repository's credentials."""


class Host:
    def __init__(self, data_root: Path, images: ImageStore, fetch: Callable[[str], Awaitable[None]]) -> None:
        """`fetch`: gets a pinned image from other nodes."""
        self.cache = data_root / "restic"
        self._work = data_root / "site"
        self._images = images
        self._fetch = fetch
        self._clean_layers: set[tuple[str, tuple[Fingerprint, ...]]] = set()
        """Each with the secret files that it lacks. Layers never change."""

    @asynccontextmanager
    async def directory(self, name: str) -> AsyncIterator[Path]:
        """An empty one. Each use of a name removes what a crash has left under it."""
        path = self._work / name
        await to_its_end(asyncio.to_thread(_remove_tree_quietly, path))
        try:
            self._work.mkdir(mode=0o700, exist_ok=True)
            path.mkdir()
            yield path
        finally:
            await to_its_end(asyncio.to_thread(_remove_tree_quietly, path))

    def has(self, image: str) -> bool:
        return has_image(self._images.index, image)

    async def _refuse_secret_files(self, image: str, secrets: Sequence[Fingerprint]) -> None:
        """`COPY . .` puts all of a project's files into its build, and builds are not sealed with the site's key."""
        for layer in self._images.index.layers_of(image):
            searched = (layer.chain, tuple(secrets))
            if searched not in self._clean_layers:
                if found := await secretfiles.find(self._images.layers.path(layer.chain), secrets):
                    raise HasSecretFile(f"the file {'/' + found[0]!r} of a build has the site's key or credentials")
                self._clean_layers.add(searched)

    async def export_build(self, image: str, blobs: Path, secrets: Sequence[Fingerprint]) -> Build:
        """Put the layers into a directory. Raises HasSecretFile, and a ShoalError if no node can provide the image."""
        await self._fetch(image)
        if not self.has(image):
            raise NotFound(f"image {image} was removed")
        layers = [layer.blob for layer in self._images.index.layers_of(image)]
        try:
            await self._refuse_secret_files(image, secrets)
            config = await self._images.config_bytes(image)
            for digest in layers:
                await to_its_end(
                    asyncio.to_thread(_hard_link_file, self._images.blobs.path(digest), blob_path(blobs, digest))
                )
        except FileNotFoundError:
            raise NotFound(f"image {image} was removed") from None
        return Build(config=config, layers=layers)

    async def import_build(self, image: str, build: Build, blobs: Path, names: Iterable[str]) -> None:
        """The sealed state names each layer by its digest, so nobody without the key can have replaced one."""
        store = self._images
        free = [reference.parse(name) for name in names if name not in store.index.references]
        async with store.ingest() as ingestion:
            for digest, diff_id in zip(build.layers, parse_config(build.config).rootfs.diff_ids, strict=True):
                if not ingestion.reuse_layer(diff_id):
                    ingestion.pin(digest)
                    await to_its_end(store.disk.run(self._store_blob, blobs, digest))
                    await ingestion.add_layer(digest, diff_id)
            registered = await ingestion.register(build.config, free, received=True, for_tasks=not free)
        if registered != image:
            raise Internal(f"the backup has the image {registered} in place of {image}")

    def _store_blob(self, blobs: Path, digest: str) -> None:
        with self._images.blobs.writer() as writer, _open_blob(blobs, digest) as file:
            shutil.copyfileobj(file, writer)
            writer.commit(digest)


def blob_path(blobs: Path, digest: str) -> Path:
    return blobs / digest.removeprefix("sha256:")


def _open_blob(blobs: Path, digest: str) -> BufferedReader:
    """A repository decides what a restore leaves here, so `blobs` and its files may be links, pipes or devices."""
    return Root(blobs.parent).open_file(str(blob_path(Path(blobs.name), digest)))


def _remove_tree_quietly(path: Path) -> None:
    with suppress(OSError):  # the next use of the directory tries again
        remove_tree(path)


def check_blob(blobs: Path, digest: str) -> None:
    """Blocks. Raises Internal for other content, and OSError."""
    with _open_blob(blobs, digest) as file:
        if f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}" != digest:
            raise Internal(f"the layer {digest} is damaged")


def _hard_link_file(source: Path, target: Path) -> None:
    """A hard link takes no space, and keeps the content if the image is removed during the backup."""
    if target.exists():
        return
    try:
        os.link(source, target)
    except OSError:  # another file system
        shutil.copyfile(source, target)
