"""Sends images to other nodes. The leader says whether the other node may have an image."""

import asyncio
from io import FileIO
from typing import TYPE_CHECKING, Final

from api.errors import NotFound, Unavailable
from api.rpc.swarm_methods import IMAGES_ACCESS
from api.types.imagetransfer import (
    BlobStatus,
    ImageAccessRequest,
    ImageDescription,
    ImageRequest,
    LayerBlob,
    WantedImage,
)
from base.supervise import to_its_end
from worker.distribution import local
from worker.distribution.downloads import Download, Downloads
from worker.distribution.link import Leader
from worker.engine.files import limits
from worker.engine.images.blobs import BlobWriter
from worker.engine.images.reference import Reference, digest_of
from worker.engine.images.store import ImageStore

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream

REQUEST_S: Final = 15.0
POLL_S: Final = 0.02
PENDING_S: Final = 2.0
"""The period of signs of life to a node that waits for a blob."""
STALLED_S: Final = 30.0
"""The other node has given up by then."""
DESCRIPTION_S: Final = 1.0
"""How long a request waits for a download that has just begun."""
GRANT_S: Final = 10.0
"""The leader's permission covers the requests for an image's layers that follow within this time."""


class ImageServer:
    def __init__(self, store: ImageStore, downloads: Downloads, leader: Leader) -> None:
        self._store = store
        self._downloads = downloads
        self._leader = leader
        self._granted: dict[ImageAccessRequest, float] = {}

    async def handle(self, stream: PeerStream) -> None:
        try:
            async with asyncio.timeout(REQUEST_S):
                request = await stream.receive(ImageRequest)
        except TimeoutError:
            return
        await self._authorize(ImageAccessRequest(node_id=stream.peer.node_id, image=request.image))
        description, download = await self._find_image(request)
        if not request.blob:
            await stream.send(description)
        elif any(layer.digest == request.blob for layer in description.layers):
            await self._send_blob(stream, request.blob, await self._await_blob(stream, request.blob, download))
        else:
            raise NotFound(f"the image has no layer {request.blob} here")

    async def _authorize(self, access: ImageAccessRequest) -> None:
        now = asyncio.get_running_loop().time()
        self._granted = {grant: at for grant, at in self._granted.items() if now - at < GRANT_S}
        if access not in self._granted:
            await self._leader.ask(IMAGES_ACCESS, access)
            self._granted[access] = now

    async def _find_image(self, request: ImageRequest) -> tuple[ImageDescription, Download | None]:
        """The image in the store, or in a download that began before the other node's."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + DESCRIPTION_S
        while (description := await self._describe_stored_image(request.image)) is None:
            download = self._downloads.get(request.image)
            if download is None or download.ticket >= request.ticket or loop.time() > deadline:
                raise NotFound("it does not have the image")
            if download.ticket and download.description is not None:
                return download.description, download
            await asyncio.sleep(POLL_S)
        return description, None

    async def _describe_stored_image(self, wanted: WantedImage) -> ImageDescription | None:
        index, name = self._store.index, local.parse_name(wanted.reference)
        if wanted.reference:
            match = local.from_registry(index, name, wanted.id) if name is not None else None
        else:
            match = (wanted.id, "") if wanted.id in index.images else None
        if match is None:
            return None
        image, digest = match
        layers = [LayerBlob(digest=layer.blob, size=layer.blob_size) for layer in index.layers_of(image)]
        try:
            documents = await self._read_documents(name.with_digest(digest), image) if name and not wanted.id else []
            config = await self._store.config_bytes(image)
        except OSError:
            return None  # removed meanwhile
        return ImageDescription(config=config, layers=layers, digest=digest, documents=documents)

    async def _read_documents(self, name: Reference, image: str) -> list[bytes]:
        index = self._store.index
        manifest = index.images[image].manifest
        if digest_of(manifest) == name.digest:
            return [manifest]
        blobs = index.documents.get(str(name), ())[:2]
        return [await self._store.disk.run(self._store.blobs.read, blob) for blob in blobs]

    async def _await_blob(self, stream: PeerStream, blob: str, download: Download | None) -> BlobWriter | None:
        """Wait until the blob is here or has begun to arrive. Returns its writer in the second case."""
        loop, blobs = asyncio.get_running_loop(), self._store.blobs
        next_status = loop.time() + PENDING_S
        while download is not None and not download.ended and not blobs.has(blob):
            if blob in blobs.downloading:
                return blobs.downloading[blob]
            if loop.time() >= next_status:
                await stream.send(BlobStatus(pending=True))
                next_status = loop.time() + PENDING_S
            await asyncio.sleep(POLL_S)
        return None

    async def _send_blob(self, stream: PeerStream, blob: str, writer: BlobWriter | None) -> None:
        """A blob that is still arriving is passed on unverified: the other node verifies it as this one does."""
        disk, loop = self._store.disk, asyncio.get_running_loop()
        try:
            # A cancellation must not lose a file that the thread has opened.
            partial = await to_its_end(disk.run(writer.open_partial)) if writer is not None else None
            with partial or await to_its_end(disk.run(FileIO, self._store.blobs.path(blob))) as file:
                await stream.send(BlobStatus())
                last_data = loop.time()
                while True:
                    complete = writer is None or writer.closed
                    if data := await disk.run(file.read, limits.CHUNK):
                        await stream.write(data)
                        last_data = loop.time()
                    elif complete:
                        break
                    elif loop.time() - last_data > STALLED_S:
                        raise Unavailable(f"its own download of layer {blob} has stalled")
                    else:
                        await asyncio.sleep(POLL_S)
        except OSError as error:
            raise NotFound(f"it cannot read layer {blob}: {error.strerror}") from None
        await stream.end()
