"""Where blobs and manifests are read and written: a registry, a client's directory, or a cache service."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Protocol


class Reader(Protocol):
    async def read(self, n: int = -1) -> bytes: ...


class BlobSource(Protocol):
    """Where layers are downloaded from."""

    def open_blob(self, digest: str, offset: int) -> AbstractAsyncContextManager[tuple[Reader, int]]: ...

    async def run_with_retries[T](self, work: Callable[[], Awaitable[T]]) -> T: ...


class BlobStore(BlobSource, Protocol):
    """Storage for the layers of caches, such as GitHub's cache service (`ghaclient.ActionsCache`)."""

    async def has_blob(self, digest: str) -> bool: ...

    async def upload(
        self, digest: str, size: int, content: Callable[[], AsyncIterator[bytes]], elsewhere: str = ""
    ) -> bool: ...


class ContentStore(BlobStore, Protocol):
    """Storage for whole caches: a registry's repository (`client.Repository`), or a directory of a build's client."""

    async def manifest(self, reference: str) -> tuple[bytes, str, str]: ...

    async def small_blob(self, digest: str, size_max: int) -> bytes: ...

    async def put_manifest(self, tag: str, raw: bytes, media_type: str) -> str: ...
