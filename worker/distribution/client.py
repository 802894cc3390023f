"""Downloads the layers of an image from other nodes, one node after the other until one succeeds.

No node is trusted: the configuration must have the image's ID as its digest, each blob its own digest, and each
unpacked layer the digest that the configuration names.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from api.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from api.types.imagetransfer import IMAGES_SERVICE, BlobStatus, ImageDescription, ImageRequest, ImageSource
from base.supervise import run_alongside
from worker.distribution.downloads import Download
from worker.distribution.link import Peers
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.manifest import Descriptor
from worker.engine.images.model import parse_config
from worker.engine.images.progress import ignore_progress
from worker.engine.images.reference import check_digest, digest_of
from worker.engine.registry.download import LayerFetcher

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream

log = logging.getLogger(__name__)

SILENCE_S = 15.0
"""A transfer fails when the other node has sent nothing for this long."""
STAGGER_S: Final = 1.0
"""The next node is asked when none has answered within this time, so a dead node delays a task only by that."""
FAILURES_SHOWN: Final = 3

Check = Callable[[ImageSource, ImageDescription], object]
"""Raises a ShoalError for a description that must not be used."""


class NoCopy(NotFound):
    """Every node has answered that it does not have the image."""


class PeerFetch:
    """One download."""

    def __init__(self, peers: Peers, fetcher: LayerFetcher, download: Download, sources: Sequence[ImageSource]) -> None:
        self._peers = peers
        self._fetcher = fetcher
        self._download = download
        self._untried = list(sources)
        self._failures: list[str] = []

    async def run(self, ingestion: Ingestion, search_s: float, check: Check | None = None) -> ImageDescription:
        """Put the image's layers into the ingestion. Layers that arrived from a node that then failed are kept.

        Args:
            search_s: the limit for finding a node that has the image.

        Raises NoCopy, or NotFound with the nodes' errors; OSError for a fault of this node's disk.
        """
        known_description = self._download.description
        while (search_result := await self._find_source_node(search_s, check)) is not None:
            source, description = search_result
            # A registry's manifest names the blobs to store: a later push has to give the same digest.
            self._download.description = description = known_description or description
            ingestion.layers.clear()
            try:
                await self._fetch_from_node(source, description, ingestion)
            except ShoalError as error:
                self._record_failure(source, error)
            else:
                return description
        ingestion.layers.clear()
        if not self._failures:
            raise NoCopy("no node has a copy")
        raise NotFound("; ".join(self._failures[:FAILURES_SHOWN]))

    async def _fetch_from_node(self, source: ImageSource, description: ImageDescription, ingestion: Ingestion) -> None:
        diff_ids = parse_config(description.config).rootfs.diff_ids
        if len(diff_ids) != len(description.layers) or any(layer.size < 0 for layer in description.layers):
            raise InvalidArgument("the description of the image does not match its configuration")
        layers = [Descriptor(digest=check_digest(layer.digest), size=layer.size) for layer in description.layers]
        await self._fetcher.fetch(
            _Blobs(self._peers, source, self._download), ingestion, layers, diff_ids, ignore_progress
        )
        image = self._download.image
        log.info("image fetched from a node image=%s node=%s", image.reference or image.id, source.hostname)

    def _record_failure(self, source: ImageSource, error: ShoalError) -> None:
        image, node = self._download.image, source.hostname or source.address.node_id
        log.warning("failed to fetch an image image=%s node=%s error=%s", image.reference or image.id, node, error)
        self._failures.append(f"node {node}: {error.message}")

    async def _find_source_node(
        self, limit_s: float, check: Check | None
    ) -> tuple[ImageSource, ImageDescription] | None:
        """The first node to describe the image. Nodes that have not answered by then may be asked again."""
        waiting = list(self._untried)
        asked: dict[asyncio.Task[ImageDescription | None], ImageSource] = {}
        async with AsyncExitStack() as stack:
            with suppress(TimeoutError):
                async with asyncio.timeout(limit_s):
                    while waiting or asked:
                        if waiting:
                            source = waiting.pop(0)
                            asked[
                                await stack.enter_async_context(run_alongside(self._request_description(source, check)))
                            ] = source
                        pause_s = STAGGER_S if waiting else None
                        done, _ = await asyncio.wait(asked, timeout=pause_s, return_when=asyncio.FIRST_COMPLETED)
                        for task in done:
                            source = asked.pop(task)
                            self._untried.remove(source)
                            if (description := task.result()) is not None:
                                return source, description
        for source in asked.values():
            self._record_failure(source, Unavailable(f"no response within {limit_s:g} s"))
        return None

    async def _request_description(self, source: ImageSource, check: Check | None) -> ImageDescription | None:
        image = self._download.image
        try:
            async with self._peers.connect(source.address, IMAGES_SERVICE) as stream:
                await stream.send(ImageRequest(image=image, ticket=self._download.ticket))
                description = await stream.receive(ImageDescription)
            if image.id and digest_of(description.config) != image.id:
                raise InvalidArgument(f"the image's configuration does not have the digest {image.id}")
            if check is not None:
                check(source, description)
        except NotFound:
            return None
        except ShoalError as error:
            self._record_failure(source, error)
            return None
        return description


class _Blobs:
    """Satisfies `worker.engine.registry.interfaces.BlobSource`."""

    def __init__(self, peers: Peers, source: ImageSource, download: Download) -> None:
        self._peers = peers
        self._source = source
        self._download = download

    @asynccontextmanager
    async def open_blob(self, digest: str, offset: int) -> AsyncIterator[tuple[_Reader, int]]:
        async with self._peers.connect(self._source.address, IMAGES_SERVICE) as stream:
            await stream.send(ImageRequest(image=self._download.image, ticket=self._download.ticket, blob=digest))
            while (await _run_with_timeout(stream.receive(BlobStatus))).pending:
                pass
            yield _Reader(stream), 0

    async def run_with_retries[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """The next attempt goes to another node."""
        return await work()


class _Reader:
    def __init__(self, stream: PeerStream) -> None:
        self._stream = stream
        self._ended = False

    async def read(self, n: int = -1) -> bytes:
        """The next chunk, whatever its size."""
        data = b"" if self._ended else await _run_with_timeout(self._stream.read())
        self._ended = not data
        return data


async def _run_with_timeout[T](work: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(SILENCE_S):
            return await work
    except TimeoutError:
        raise Unavailable(f"the transfer stalled for {SILENCE_S:g} s") from None
