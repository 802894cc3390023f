"""Gets the images of tasks: pinned ones from other nodes, the others from other nodes and their registry."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Final

from api.errors import Internal, NotFound, ShoalError, Unavailable, Upstream
from api.rpc.swarm_methods import IMAGES_LOCATE
from api.types.auth import LOGIN_REFUSED, AuthConfig
from api.types.imagetransfer import ImageDescription, ImageSource, LayerBlob, WantedImage
from api.types.swarm import PinnedImage
from base import diskerrors
from base.ids import short_id
from worker.distribution import local
from worker.distribution.client import NoCopy, PeerFetch
from worker.distribution.downloads import Download, Downloads
from worker.distribution.link import SwarmLink
from worker.distribution.verify import check_description
from worker.engine.images import reference as references
from worker.engine.images.layers import chain_ids
from worker.engine.images.model import no_such_image_error, parse_config
from worker.engine.images.platforms import HOST, choose_best
from worker.engine.images.progress import Report, ignore_progress
from worker.engine.images.store import ImageStore
from worker.engine.interfaces import ImageView
from worker.engine.registry.pull import KEPT_MANIFEST_MAX, ResolvedImage
from worker.engine.registry.registries import Registries

log = logging.getLogger(__name__)

SEARCH_S: Final = 30.0
"""The limit for finding a node with an image that only nodes can provide."""
DETOUR_S: Final = 5.0
"""The limit for asking the leader, and for finding a node, when the registry can provide the image too."""
REGISTRY_S = 10.0
"""Other nodes are asked for an image when its registry has not answered within this time."""
UNPACK_FACTOR: Final = 4
"""An estimate of the room that a layer takes, by the size of its blob: the blob is kept beside its unpacked files."""


class TaskImageSource:
    """Satisfies `worker.exec.images.ImageApi`. One per engine."""

    def __init__(self, store: ImageStore, registries: Registries, *, pull_from_peers: bool = True) -> None:
        """`pull_from_peers`: ask other nodes for the images of registries too."""
        self.pull_from_peers = pull_from_peers
        self._store = store
        self._registries = registries
        self.downloads = Downloads()
        self.link: SwarmLink | None = None
        """Set while the node is a member of a swarm."""

    async def resolve(self, reference: str) -> ImageView:
        image = await self._store.resolve(reference)
        await self._store.update_record(image.id, unused_since_ns=0, is_spare=False)
        return image

    # --- pinned images ------------------------------------------------------------------------------------------

    async def ensure_pinned(self, reference: str, pin: PinnedImage) -> str:
        """The ID of the image to run. Raises NotFound with Docker's text and the reason."""
        index, node_id = self._store.index, self.link.node_id if self.link is not None else ""
        own = local.own_copy(index, pin, node_id)
        if own is not None:
            if own not in pin.images:
                log.warning("a task uses this node's own build, not the pinned one image=%s id=%s", reference, own)
            await self._unmark_spare(own)
            return own
        image = choose_best(pin.platforms, HOST) or pin.id
        try:
            await self.fetch_pinned(image)
        except ShoalError as error:
            rebuilt = local.local_build(index, pin.name, node_id) if isinstance(error, NoCopy) else None
            if rebuilt is not None and not pin.exact:
                log.warning("no node has the pinned build; using this node's image=%s id=%s", reference, rebuilt.id)
                await self._unmark_spare(rebuilt.id)
                return rebuilt.id
            reason = f"failed to fetch build {short_id(image)} from other nodes: {error.message}"
            raise NotFound(f"{no_such_image_error(reference).message} ({reason})") from error
        await self._store.update_record(image, unused_since_ns=0)
        # Only a registry says what a digest stands for, because nodes never look one up again.
        if (name := local.parse_name(pin.name)) is not None and not name.digest:
            await self._store.name_for_tasks(name, image)
        return image

    async def ensure_build(self, pin: PinnedImage) -> str:
        """Its ID for this host. Its name stays with the build that tasks run. Raises as `fetch_pinned`."""
        image = choose_best(pin.platforms, HOST) or pin.id
        await self.fetch_pinned(image)
        return image

    async def fetch_pinned(self, image: str) -> None:
        """Raises NoCopy, or another ShoalError."""
        await self._fetch_by_id(image)
        await self._unmark_spare(image)

    async def _unmark_spare(self, image: str) -> None:
        """No registry can bring a pinned image back, so it must not give way when the disk is short."""
        record = self._store.index.images.get(image)
        if record is not None and record.is_spare:
            await self._store.update_record(image, is_spare=False)

    async def _fetch_by_id(self, image: str) -> None:
        if local.has_image(self._store.index, image):
            return
        async with self.downloads.begin(WantedImage(id=image)) as download:
            if local.has_image(self._store.index, image):
                return
            with _disk_errors():
                async with self._store.ingest() as ingestion:
                    description = await (await self._locate_on_peers(download)).run(ingestion, SEARCH_S)
                    await ingestion.register(description.config, received=True, for_tasks=True)

    async def _locate_on_peers(self, download: Download, limit_s: float | None = None) -> PeerFetch:
        link = self.link
        if download.image.reference and not self.pull_from_peers:
            raise Unavailable("pull-from-peers is turned off")
        if link is None:
            raise Unavailable("this node is not in a swarm")
        try:
            async with asyncio.timeout(limit_s):
                location = await link.leader.ask(IMAGES_LOCATE, download.image)
        except TimeoutError:
            raise Unavailable("no manager responds") from None
        download.ticket = location.ticket
        return PeerFetch(link.peers, self._registries.puller.fetcher, download, location.sources)

    # --- images of registries -----------------------------------------------------------------------------------

    async def pull(self, reference: str, auth: AuthConfig | None = None, progress: Report | None = None) -> str:
        prefetch = partial(self._layers_from_peers, reference)
        return await self._registries.pull_for_task(reference, auth, progress or ignore_progress, prefetch)

    @asynccontextmanager
    async def _layers_from_peers(self, reference: str, resolved: ResolvedImage) -> AsyncIterator[None]:
        """The registry provides what is still missing in the block, and other nodes wait for that."""
        wanted = WantedImage(id=resolved.image_id, reference=reference)
        async with self.downloads.begin(wanted) as download, self._store.ingest() as ingestion:
            if resolved.image_id not in self._store.index.images:
                layers = [LayerBlob(digest=layer.digest, size=layer.size) for layer in resolved.manifest.layers]
                download.description = ImageDescription(config=resolved.config, layers=layers)
                with suppress(ShoalError):
                    fetch = await self._locate_on_peers(download, DETOUR_S)
                    await fetch.run(ingestion, DETOUR_S, partial(self._require_blobs, resolved))
            yield

    def _require_blobs(self, resolved: ResolvedImage, source: ImageSource, description: ImageDescription) -> None:
        """The node that built and pushed an image has its layers uncompressed, under other digests."""
        there, chains = {layer.digest for layer in description.layers}, chain_ids(resolved.image.rootfs.diff_ids)
        for layer, chain in zip(resolved.manifest.layers, chains, strict=True):
            if layer.digest not in there and chain not in self._store.index.layers:
                raise NotFound(f"it does not have the blob {layer.digest}")

    async def pull_missing(self, reference: str, auth: AuthConfig | None) -> None:
        """A registry that refuses the image is believed. One that is down or silent is replaced by other nodes, and so
        is one that refuses the login for a digest: logins expire, and a digest is the same image on every node."""
        try:
            async with asyncio.timeout(REGISTRY_S) as limit:
                await self.pull(reference, auth, lambda message: None if limit.expired() else limit.reschedule(None))
        except Upstream:
            if not await self._without_registry(reference):
                raise
        except NotFound as error:
            has_expired = LOGIN_REFUSED in error.message and auth not in (None, AuthConfig())
            if not (has_expired and "@" in reference and await self._without_registry(reference)):
                raise
        except TimeoutError:
            if not await self._without_registry(reference):
                await self.pull(reference, auth)

    async def fetch_spare(self, reference: str, check_room: Callable[[int], None]) -> None:
        """Never asks the registry, which may count pulls. Raises NotFound.

        Args:
            check_room: gets the bytes that the copy would take, and raises a ShoalError to refuse it.
        """
        if not await self._without_registry(reference, check_spare_room=check_room):
            raise NotFound("no other node has sent the image")

    def _estimate_bytes(self, description: ImageDescription) -> int:
        # The transfer refuses a description whose layers do not match its configuration.
        layers = zip(description.layers, chain_ids(parse_config(description.config).rootfs.diff_ids), strict=False)
        return UNPACK_FACTOR * sum(layer.size for layer, chain in layers if chain not in self._store.index.layers)

    async def _without_registry(self, reference: str, *, check_spare_room: Callable[[int], None] | None = None) -> bool:
        name = references.parse(reference).tagged()

        def check(source: ImageSource, description: ImageDescription) -> None:
            check_description(name, description, HOST, trusted=source.trusted)
            if check_spare_room is not None:
                check_spare_room(self._estimate_bytes(description))

        async with self.downloads.begin(WantedImage(reference=reference)) as download:
            if str(name) in self._store.index.references:
                return True
            async with self._store.ingest() as ingestion:
                try:
                    description = await (await self._locate_on_peers(download, DETOUR_S)).run(
                        ingestion, SEARCH_S, check
                    )
                except ShoalError:
                    return False
                documents = description.documents
                # Under another name, the image may be here for a task or a user.
                is_new = references.digest_of(description.config) not in self._store.index.images
                image = await ingestion.register(
                    description.config,
                    dict.fromkeys([name, name.with_digest(description.digest)]),
                    received=True,
                    documents=[await ingestion.put(raw) for raw in documents] if len(documents) > 1 else (),
                    for_tasks=True,
                )
            if len(documents) == 1 and len(documents[0]) <= KEPT_MANIFEST_MAX:
                await self._store.update_record(image, manifest=documents[0])
            if check_spare_room is not None and is_new:
                await self._store.update_record(image, is_spare=True)
        return True


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if not diskerrors.is_disk_failure(error):
            raise
        raise Internal(diskerrors.describe(error)) from error
