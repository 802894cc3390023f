"""`docker import`: makes an image with one layer from an archive of a root file system, and applies `--change`
instructions."""

import contextlib
import tarfile
from collections.abc import AsyncIterator, Sequence

from api.errors import InvalidArgument, Upstream
from base.clock import rfc3339nano
from worker.engine.builder.dockerfile.instructions import apply_changes
from worker.engine.builder.downloads import is_web_address, open_url
from worker.engine.files import limits
from worker.engine.files.threadpipe import coalesce_chunks
from worker.engine.images import reference as references
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.model import minimal_config
from worker.engine.images.platforms import HOST, wanted_platform
from worker.engine.images.progress import Report
from worker.engine.images.store import ImageStore

Body = AsyncIterator[bytes]


class Importer:
    """Satisfies `api.server.routers.registry.ImportBackend`."""

    def __init__(self, store: ImageStore) -> None:
        self._store = store

    async def import_image(
        self,
        source: str,
        body: Body,
        repository: str,
        tag: str,
        message: str,
        changes: Sequence[str],
        report: Report,
        platform: str = "",
    ) -> str:
        """Make an image of the body, or of the file at the address `source`; `-` is the body. Returns the image's id.

        Raises: InvalidArgument, Upstream.
        """
        target = references.combine(repository, tag) if repository else None
        if target is not None and target.digest:
            raise InvalidArgument("cannot import digest reference")
        config = await self._store.disk.run(apply_changes, {}, changes)
        made_for = wanted_platform(platform) or HOST
        async with contextlib.AsyncExitStack() as stack:
            if source != "-":
                body = await stack.enter_async_context(_open_download(source, report))
            ingestion = await stack.enter_async_context(self._store.ingest())
            layer = await ingestion.add_layer(await self._store_blob(body, ingestion))
            created = rfc3339nano(self._store.now_ns())
            raw = minimal_config(config, [layer.diff_id], created, message or f"Imported from {source}", made_for)
            image = await ingestion.register(raw, [target] if target is not None else [])
        if target is not None:
            self._store.publish("tag", image, target.familiar())
        self._store.publish("import", image, image)
        report({"status": image})
        return image

    async def _store_blob(self, body: Body, ingestion: Ingestion) -> str:
        """Store the archive without a change; returns the digest."""
        disk, writer = self._store.disk, self._store.blobs.writer()
        try:
            async for data in coalesce_chunks(body):
                await disk.run(writer.write, data)
            if not writer.size:  # nothing is an image without files, as with dockerd
                await disk.run(writer.write, tarfile.NUL * 2 * tarfile.BLOCKSIZE)
            ingestion.pin(writer.digest())
            return await disk.run(writer.commit)
        finally:
            await disk.clean_up(writer.close)


@contextlib.asynccontextmanager
async def _open_download(source: str, report: Report) -> AsyncIterator[Body]:
    """The file at an address; `http://` may be missing."""
    address = source if "://" in source else f"http://{source}"
    if not is_web_address(address):
        raise InvalidArgument(f"fromSrc must be - or an http URL, not {source!r}")
    async with contextlib.AsyncExitStack() as stack:
        try:
            response = await stack.enter_async_context(open_url(address))
        except InvalidArgument as error:
            raise InvalidArgument(f"invalid address for fromSrc: {source!r}") from error
        if response.status >= 400:
            raise Upstream(f"Got HTTP status code >= 400: {response.status} {response.reason} ({address})")
        report({"status": f"Downloading from {address}"})
        yield response.content.iter_chunked(limits.CHUNK)
