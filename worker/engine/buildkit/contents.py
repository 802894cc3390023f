"""A directory of the client with a build cache (`--cache-to type=local`) or images (`oci-layout://`): blobs by digest,
over containerd's content service, which buildx serves in the session."""

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Annotated, Final

from api.errors import NotFound, Upstream
from api.wire.protobuf import Message
from worker.engine.buildkit.grpcclient import Call
from worker.engine.buildkit.session import Session
from worker.engine.images.reference import digest_of
from worker.engine.registry.interfaces import Reader
from worker.engine.registry.push import single_chunk

_SERVICE: Final = "/containerd.services.content.v1.Content"
_PIECE_BYTES_MAX: Final = 1 << 20
_WRITE, _COMMIT = 1, 2


class InfoRequest(Message):
    digest: Annotated[str, 1] = ""


class ReadRequest(Message):
    digest: Annotated[str, 1] = ""
    offset: Annotated[int, 2] = 0


class ReadResponse(Message):
    offset: Annotated[int, 1] = 0
    data: Annotated[bytes, 2] = b""


class WriteRequest(Message):
    action: Annotated[int, 1] = 0
    ref: Annotated[str, 2] = ""
    total: Annotated[int, 3] = 0
    expected: Annotated[str, 4] = ""
    offset: Annotated[int, 5] = 0
    data: Annotated[bytes, 6] = b""


class Contents:
    """Satisfies `worker.engine.registry.interfaces.ContentStore`."""

    def __init__(self, session: Session, directory: str, *, kind: str = "local") -> None:
        """`directory`: as the client names it. `kind`: `oci` for images, "" for those that a build gives back."""
        self._session = session
        self._options = {"buildkit-attachable-store-id": [f"{kind}:{directory}" if kind else directory]}

    # --- reading ---

    async def manifest(self, reference: str) -> tuple[bytes, str, str]:
        """The manifest or index with a digest; there are no tags. Raises NotFound, Upstream."""
        return await self.small_blob(reference, _PIECE_BYTES_MAX), "", reference

    async def small_blob(self, digest: str, size_max: int) -> bytes:
        data = b""
        async with self.open_blob(digest, 0) as (reader, _start):
            while (more := await reader.read()) and len(data) <= size_max:
                data += more
        if len(data) > size_max:
            raise Upstream(f"blob {digest[:80]} is larger than {size_max} bytes")
        if digest_of(data) != digest:
            raise Upstream(f"the client has another content of {digest[:80]}")
        return data

    @contextlib.asynccontextmanager
    async def open_blob(self, digest: str, offset: int) -> AsyncIterator[tuple[Reader, int]]:
        async with self._session.call(f"{_SERVICE}/Read", ReadResponse, self._options) as call:
            await call.send(ReadRequest(digest=digest, offset=offset), last=True)
            yield _Pieces(call), offset

    async def run_with_retries[T](self, work: Callable[[], Awaitable[T]]) -> T:
        return await work()

    # --- writing ---

    async def has_blob(self, digest: str) -> bool:
        try:
            async with self._session.call(f"{_SERVICE}/Info", Message, self._options) as call:
                await call.send(InfoRequest(digest=digest), last=True)
                while await call.receive():
                    pass
        except NotFound:
            return False
        return True

    async def upload(
        self, digest: str, size: int, content: Callable[[], AsyncIterator[bytes]], elsewhere: str = ""
    ) -> bool:
        def part(action: int, offset: int, data: bytes = b"") -> WriteRequest:
            name = f"shoal-{digest}"
            return WriteRequest(action=action, ref=name, total=size, expected=digest, offset=offset, data=data)

        async with self._session.call(f"{_SERVICE}/Write", Message, self._options) as call:
            at = 0
            async for data in content():
                for start in range(0, len(data), _PIECE_BYTES_MAX):
                    piece = data[start : start + _PIECE_BYTES_MAX]
                    await call.send(part(_WRITE, at, piece))
                    at += len(piece)
            await call.send(part(_COMMIT, at), last=True)
            while await call.receive():
                pass
        return True

    async def put_manifest(self, tag: str, raw: bytes, media_type: str) -> str:
        """The client keeps the tags."""
        digest = digest_of(raw)
        if not await self.has_blob(digest):
            await self.upload(digest, len(raw), lambda: single_chunk(raw))
        return digest


class _Pieces:
    """The data of a blob, as it comes."""

    def __init__(self, call: Call[ReadRequest, ReadResponse]) -> None:
        self._call = call
        self._rest = b""

    async def read(self, n: int = -1) -> bytes:
        """At most `n` bytes; nothing at the end."""
        while not self._rest:
            came = await self._call.receive()
            if not came:
                return b""
            self._rest = b"".join(message.data for message in came)
        end = n if n >= 0 else len(self._rest)
        data, self._rest = self._rest[:end], self._rest[end:]
        return data
