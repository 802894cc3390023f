"""Client of GitHub's cache service, second version: build caches between the runs of a workflow.

An entry can't be overwritten, and is read once the service knows its size. Contents lie in Azure's object store, under
addresses that the service signs for a few minutes.

Invariant: neither the token nor a signed address is in an error or in the log, and the token goes to the service alone.
"""

import asyncio
import base64
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final
from xml.sax.saxutils import escape

import aiohttp
import msgspec
from yarl import URL

from api.errors import Upstream
from base.http import proxies
from base.tlsclient import system_context
from worker.engine.files import limits
from worker.engine.registry.client import silence
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.decoding import decode_json
from worker.engine.registry.push import single_chunk
from worker.engine.registry.responses import RegistryError, address_of, describe_connection_error, error_of, small_body
from worker.engine.registry.retry import retry_transient
from worker.engine.remotecache.gha import VERSION, ActionsService, layer_key, next_key

Content = Callable[[], AsyncIterator[bytes]]
_SERVICE: Final = "twirp/github.actions.results.api.v1.CacheService"
_AZURE: Final = {"x-ms-version": "2021-12-02"}
_AT_ONCE_BYTES_MAX: Final = 256 << 20
"""Larger entries are uploaded in blocks."""
_BLOCK_BYTES: Final = 16 << 20
_RESPONSE_BYTES_MAX: Final = 64 << 10
_EXISTS: Final = 409
_OTHERS_S, _OTHERS_TRIES = 2.0, 8
"""How often and how long another build's unfinished index is waited for."""


class _Reserved(msgspec.Struct):
    ok: bool = False
    address: str = msgspec.field(name="signed_upload_url", default="")


class _Finished(msgspec.Struct):
    ok: bool = False


class _Entry(msgspec.Struct):
    ok: bool = False
    address: str = msgspec.field(name="signed_download_url", default="")
    key: str = msgspec.field(name="matched_key", default="")


class ActionsCache:
    """Satisfies `registry.interfaces.BlobStore`, for the length of a block (`open_cache`)."""

    def __init__(self, service: ActionsService, config: RegistryConfig, session: aiohttp.ClientSession) -> None:
        self._service = service
        self._config = config
        self._session = session
        self._responded = False

    async def run_with_retries[T](self, work: Callable[[], Awaitable[T]]) -> T:
        return await retry_transient(work, self._config, lambda: self._responded)

    # --- reading ---

    async def indexes(self) -> list[bytes]:
        """The newest index of each branch that this run may read. Raises Upstream."""
        indexes = []
        for branch in self._service.readable:
            key = self._service.index_key(branch)
            entry = await self._find_entry(key, f"{key}#")
            if entry is not None:
                indexes.append(await self.run_with_retries(lambda entry=entry: self._read(entry)))  # type: ignore[misc]
        return indexes

    async def has_blob(self, digest: str) -> bool:
        return await self._find_entry(layer_key(digest)) is not None

    @asynccontextmanager
    async def open_blob(self, digest: str, offset: int) -> AsyncIterator[tuple[aiohttp.StreamReader, int]]:
        """A layer's bytes from `offset`, and where the response really begins. Raises Upstream."""
        entry = await self._find_entry(layer_key(digest))
        if entry is None:
            raise RegistryError(404, "", f"the cache service has no layer {digest}")
        headers = {"x-ms-range": f"bytes={offset}-"} if offset else {}
        async with self._request("GET", address_of(entry.address), {**_AZURE, **headers}) as response:
            yield response.content, offset if response.status == 206 else 0

    async def _read(self, entry: _Entry) -> bytes:
        async with self._request("GET", address_of(entry.address), _AZURE) as response:
            return await small_body(response, limits.CONFIG_MAX, "index of the build cache")

    async def _find_entry(self, key: str, prefix: str = "") -> _Entry | None:
        """The entry with this key, or else the newest one whose key begins with `prefix`."""
        request = {"key": key, "restore_keys": [prefix] if prefix else [], "version": VERSION}
        entry = await self._call_service("GetCacheEntryDownloadURL", request, _Entry)
        fits = entry.key == key or (prefix and entry.key.startswith(prefix))
        return entry if entry.ok and fits else None

    # --- writing ---

    async def upload(self, digest: str, size: int, content: Content, elsewhere: str = "") -> bool:
        """Another build may write the same layer at the same time: then this one writes nothing."""
        try:
            await self._save(layer_key(digest), size, content)
        except RegistryError as error:
            if error.status != _EXISTS:
                raise
        return True

    async def put_index(self, raw: bytes) -> None:
        """Publish the index of a cache, after its layers. Raises Upstream."""
        key = self._service.index_key(self._service.own)
        taken = ""
        for attempt in range(2 * _OTHERS_TRIES):
            latest = await self._find_entry(key, f"{key}#")
            following = next_key(key, latest.key if latest is not None else "")
            if attempt >= _OTHERS_TRIES and taken:  # whoever reserved this number has gone
                following = next_key(key, taken)
            try:
                await self._save(following, len(raw), lambda: single_chunk(raw))
                return
            except RegistryError as error:
                if error.status != _EXISTS:
                    raise
            taken = following
            if attempt < _OTHERS_TRIES:
                await asyncio.sleep(_OTHERS_S)
        raise Upstream("the cache service refused a new index")

    async def _save(self, key: str, size: int, content: Content) -> None:
        request = {"key": key, "version": VERSION}
        reserved = await self._call_service("CreateCacheEntry", request, _Reserved)
        if not reserved.ok:
            raise Upstream("the cache service refused a new entry")
        address = address_of(reserved.address)
        await self._upload_entry(address, size, content)
        finished = await self._call_service("FinalizeCacheEntryUpload", {**request, "size_bytes": size}, _Finished)
        if not finished.ok:
            raise Upstream("the cache service did not commit an uploaded entry")

    async def _upload_entry(self, address: URL, size: int, content: Content) -> None:
        """Upload the content of an entry: at once, or as a list of blocks."""
        if size <= _AT_ONCE_BYTES_MAX:
            headers = {**_AZURE, "x-ms-blob-type": "BlockBlob", "Content-Length": str(size)}
            await self.run_with_retries(lambda: self._send_request("PUT", address, headers, content))
            return
        names: list[str] = []
        async for block in _split_into_blocks(content()):
            names.append(base64.b64encode(b"%08d" % len(names)).decode())
            where = _with_query(address, f"comp=block&blockid={names[-1].replace('=', '%3D')}")
            await self.run_with_retries(
                lambda where=where, block=block: self._send_request("PUT", where, _AZURE, block)  # type: ignore[misc]
            )
        listed = "".join(f"<Latest>{escape(name)}</Latest>" for name in names)
        document = f'<?xml version="1.0" encoding="utf-8"?><BlockList>{listed}</BlockList>'.encode()
        await self.run_with_retries(
            lambda: self._send_request("PUT", _with_query(address, "comp=blocklist"), _AZURE, document)
        )

    # --- requests ---

    async def _call_service[T](self, method: str, message: Mapping[str, Any], kind: type[T]) -> T:
        """Call a method of the service. Raises RegistryError, Upstream."""
        address = URL(f"{self._service.address}{_SERVICE}/{method}", encoded=True)
        headers = {"Authorization": f"Bearer {self._service.token}", "Content-Type": "application/json"}

        async def ask() -> bytes:
            async with self._request("POST", address, headers, msgspec.json.encode(message)) as response:
                return await small_body(response, _RESPONSE_BYTES_MAX, "answer of the cache service")

        try:
            return decode_json(await self.run_with_retries(ask), kind)
        except msgspec.MsgspecError as error:
            raise Upstream(f"invalid response from the cache service: {error}") from error

    async def _send_request(self, method: str, address: URL, headers: Mapping[str, str], data: bytes | Content) -> None:
        async with self._request(method, address, headers, data):
            pass

    @asynccontextmanager
    async def _request(
        self, method: str, address: URL, headers: Mapping[str, str], data: bytes | Content | None = None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """A single request. Raises RegistryError for a status of 400 or more, Upstream for a server that can't be
        reached."""
        body: Any = data() if callable(data) else data
        where = f"cache service {address.host}"
        try:
            async with self._session.request(
                method, address, headers=headers, data=body, ssl=system_context(), allow_redirects=False
            ) as response:
                self._responded = True
                if response.status >= 300:
                    refused = await error_of(response)
                    raise RegistryError(response.status, "", f"{where}: status {response.status}", refused.wait_s)
                yield response
        except aiohttp.ClientConnectorError as error:
            raise Upstream(f"{where}: {describe_connection_error(error)}") from None
        except (aiohttp.ClientError, TimeoutError, UnicodeError) as error:
            raise Upstream(f"{where}: {type(error).__name__}") from None


@asynccontextmanager
async def open_cache(service: ActionsService, config: RegistryConfig) -> AsyncIterator[ActionsCache]:
    """The client for the length of a block."""
    async with proxies.make_session(
        timeout=silence(config.response_s),
        auto_decompress=False,
        headers={"Accept-Encoding": "identity", "User-Agent": "shoal"},
    ) as session:
        yield ActionsCache(service, config, session)


async def _split_into_blocks(content: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """The content in blocks of equal size; the last may be smaller."""
    block = bytearray()
    async for data in content:
        block += data
        while len(block) >= _BLOCK_BYTES:
            yield bytes(block[:_BLOCK_BYTES])
            del block[:_BLOCK_BYTES]
    if block:
        yield bytes(block)


def _with_query(address: URL, query: str) -> URL:
    """A signed address with more parameters."""
    return URL(f"{address}{'&' if address.raw_query_string else '?'}{query}", encoded=True)
