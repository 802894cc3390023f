"""The images that this node is downloading. Other nodes wait for their layers instead of asking the same source."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from api.types.imagetransfer import ImageDescription, WantedImage
from base.locks import KeyedLocks


class Download:
    def __init__(self, image: WantedImage) -> None:
        self.image = image
        self.ticket = 0
        """From the leader; 0 before its response."""
        self.description: ImageDescription | None = None
        self.ended = False


class Downloads:
    def __init__(self) -> None:
        self._running: dict[WantedImage, Download] = {}
        self._locks = KeyedLocks()

    def get(self, image: WantedImage) -> Download | None:
        return self._running.get(image)

    @asynccontextmanager
    async def begin(self, image: WantedImage) -> AsyncIterator[Download]:
        """Waits for another download of the same image."""
        async with self._locks.of(image.id or image.reference):
            download = self._running[image] = Download(image)
            try:
                yield download
            finally:
                download.ended = True
                del self._running[image]
