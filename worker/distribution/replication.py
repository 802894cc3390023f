"""Keeps copies of the images that the leader assigns to this node, and asks which images services need."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from api.errors import Forbidden, ShoalError, Unavailable
from api.rpc.swarm_methods import IMAGES_NEEDED, MANAGER
from api.types.imagetransfer import IMAGES_SERVICE, SYNC_SERVICE, ImageAck, NeededImages, NeededImagesRequest
from base.backoff import backoff_delay
from worker.distribution import local
from worker.distribution.link import SwarmLink
from worker.distribution.server import ImageServer
from worker.distribution.taskimages import TaskImageSource
from worker.engine.gc.images import measure_capacity_bytes, measure_used_percent
from worker.engine.gc.policy import ImagePolicy
from worker.engine.images.store import ImageStore

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream

log = logging.getLogger(__name__)

SYNC_S: Final = 15.0
ASK_S: Final = 3.0
RETRY_MAX_S: Final = 600.0
OVERSIZED_S: Final = 3600.0
"""How long a node declines a spare copy that was too large for it."""


class Replication:
    """One per engine."""

    def __init__(self, store: ImageStore, source: TaskImageSource, policy: ImagePolicy) -> None:
        self._policy = policy
        self._store = store
        self._source = source
        self._due = asyncio.Event()
        self._retries: dict[str, tuple[float, int]] = {}
        """For images that failed to arrive: the time of the next attempt, and the number of failures."""
        self._oversized: dict[str, float] = {}
        """By reference, until when the spare copy is declined."""

    async def run(self, link: SwarmLink) -> None:
        """Serve and keep images for as long as the node is a member."""
        link.peers.serve(IMAGES_SERVICE, ImageServer(self._store, self._source.downloads, link.leader).handle)
        link.peers.serve(SYNC_SERVICE, self._handle_sync)
        self._source.link = link
        try:
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(SYNC_S):
                        await self._due.wait()
                self._due.clear()
                with suppress(ShoalError):  # the agent reports a missing leader
                    await self.sync()
        finally:
            if self._source.link is link:
                self._source.link = None

    async def _handle_sync(self, stream: PeerStream) -> None:
        if stream.peer.role != MANAGER:
            raise Forbidden("only managers assign images")
        self._due.set()
        await stream.send(ImageAck())

    async def sync(self) -> None:
        """One round. Raises a ShoalError when no leader answers."""
        now = asyncio.get_running_loop().time()
        self._oversized = {reference: until for reference, until in self._oversized.items() if now < until}
        request = NeededImagesRequest(takes_spares=await self._takes_spares(), oversized=sorted(self._oversized))
        needed = await self._ask_leader(request)
        names = {image: pin.name for pin in needed.keep for image in pin.images}
        self._retries = {
            image: retry for image, retry in self._retries.items() if image in names or image in needed.spares
        }
        for image, name in names.items():
            await self._fetch_if_due(image, name, partial(self._source.fetch_pinned, image))
        for reference in needed.spares:
            # Each copy leaves less room for the next one.
            if not local.has_image_or_name(self._store.index, reference) and await self._takes_spares():
                await self._fetch_if_due(reference, reference, partial(self._fetch_spare, reference))

    async def _fetch_spare(self, reference: str) -> None:
        used_percent, capacity = await measure_used_percent(self._store), await measure_capacity_bytes(self._store)

        def check_room(size: int) -> None:
            if not self._policy.has_room_for_spares(used_percent + 100 * size / max(capacity, 1)):
                self._oversized[reference] = asyncio.get_running_loop().time() + OVERSIZED_S
                raise Unavailable(f"this node has no room for a spare copy of about {size} bytes")

        await self._source.fetch_spare(reference, check_room)

    async def _takes_spares(self) -> bool:
        try:
            used_percent = await measure_used_percent(self._store)
        except OSError:
            return False
        return self._source.pull_from_peers and self._policy.has_room_for_spares(used_percent)

    async def _fetch_if_due(self, image: str, name: str, fetch: Callable[[], Awaitable[None]]) -> None:
        loop = asyncio.get_running_loop()
        due, failures = self._retries.get(image, (0.0, 0))
        if loop.time() < due:
            return
        try:
            await fetch()
        except (ShoalError, OSError) as error:
            if not failures:
                log.warning("failed to fetch a spare copy of an image name=%s id=%s error=%s", name, image, error)
            failures += 1
            self._retries[image] = loop.time() + backoff_delay(failures, SYNC_S / 2, RETRY_MAX_S), failures
        else:
            self._retries.pop(image, None)

    async def _ask_leader(self, request: NeededImagesRequest) -> NeededImages:
        if self._source.link is None:
            raise Unavailable("this node has no connection to its swarm")
        try:
            async with asyncio.timeout(ASK_S):
                return await self._source.link.leader.ask(IMAGES_NEEDED, request)
        except TimeoutError:
            raise Unavailable("no manager responds") from None

    async def needed_images(self) -> set[str]:
        """Of the managed images, those that a spec, a previous spec or a kept revision needs. Raises a ShoalError when
        no leader answers."""
        index = self._store.index
        ids = {record.id for record in index.visible_images() if record.is_managed}
        names = {local.parse_name(name) for name, image in index.references.items() if image in ids}
        last = sorted({name.path.rpartition("/")[2] for name in names if name is not None})
        needed = await self._ask_leader(NeededImagesRequest(ids=sorted(ids), names=last))
        named = (index.images_of(str(name)) for name in map(local.parse_name, needed.references) if name is not None)
        return {*needed.ids, *(image for images in named for image in images)}

    async def pinned_images(self) -> set[str]:
        """The images that services are pinned to, which a prune keeps: no registry can bring them back. Without a
        leader, all that may be such an image."""
        index = self._store.index
        pulled = {image for name, image in index.references.items() if "@" in name}
        ids = {
            record.id
            for record in index.visible_images()
            if record.pinned_as or (record.for_tasks and record.id not in pulled)
        }
        try:
            return set((await self._ask_leader(NeededImagesRequest(ids=sorted(ids)))).ids) if ids else ids
        except ShoalError:
            return ids
