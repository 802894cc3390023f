"""Keeps manifests and configurations by digest, because registries such as Docker Hub count each GET of a manifest."""

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Final

from base.locks import KeyedLocks
from worker.engine.images.reference import digest_of

BYTES_MAX: Final = 16 << 20
_ENTRY_BYTES: Final = 1024
"""What an entry takes beside its document, so that the limit also bounds their number."""

Document = tuple[bytes, str]
"""The bytes and the media type."""


class DocumentCache:
    """The documents that were used last, each for the repository that has sent it.

    The caller must know that the repository admits its client: the cache has documents of other clients' logins.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0
        self._documents: OrderedDict[str, Document] = OrderedDict()
        self._fetching = KeyedLocks()

    async def get(self, location: str, digest: str, fetch: Callable[[], Awaitable[Document]]) -> Document:
        """The document with a digest, or else the result of `fetch`. Callers that come together fetch it once.

        `location`: the URL below which the repository has this kind of document.
        """
        key = location + digest
        async with self._fetching.of(key):
            if key in self._documents:
                self._documents.move_to_end(key)
                return self._documents[key]
            document = await fetch()
            self._store_document(
                location + digest_of(document[0]), document
            )  # a tag may have moved since its digest was read
            return document

    def _store_document(self, key: str, document: Document) -> None:
        if key in self._documents or len(document[0]) > self._bytes_max // 16:
            return
        self._documents[key] = document
        self._bytes += len(document[0]) + _ENTRY_BYTES
        while self._bytes > self._bytes_max:
            _, (oldest, _) = self._documents.popitem(last=False)
            self._bytes -= len(oldest) + _ENTRY_BYTES
