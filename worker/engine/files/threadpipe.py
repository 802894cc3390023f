"""Bytes from the event loop, read by a blocking thread: archives are unpacked during their arrival.

Invariant: at most a few chunks wait between the two sides. If the sender fails or leaves, the reader ends with an
error; if the reader ends early, the sender is let go. Each stream has a thread of its own: slow senders hold up nobody.
"""

import asyncio
import contextlib
import io
import sys
import threading
from collections import deque
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, cast

import msgspec

from api.errors import Cancelled
from base.offload import Pool
from worker.engine.files import limits

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

_WAITING_MAX = 4


class Incoming(msgspec.Struct, frozen=True):
    """A body, to be read in its thread."""

    source: io.BufferedReader
    thread: Pool


class _Intake(io.RawIOBase):
    """The hand-over; `put` and `end` belong to the event loop, the rest to the reading thread."""

    def __init__(self) -> None:
        super().__init__()
        self._loop = asyncio.get_running_loop()
        self._capacity = asyncio.Event()
        self._changed = threading.Condition()
        self._waiting: deque[memoryview] = deque()
        self._ended = False
        self._broken = False

    async def put(self, data: bytes) -> None:
        while len(self._waiting) >= _WAITING_MAX:
            self._capacity.clear()
            if len(self._waiting) >= _WAITING_MAX:
                await self._capacity.wait()
        with self._changed:
            self._waiting.append(memoryview(data))
            self._changed.notify()

    def end(self, *, broken: bool) -> None:
        with self._changed:
            self._broken = self._broken or (broken and not self._ended)
            self._ended = True
            self._changed.notify()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        """Raises Cancelled when the sender has gone."""
        with self._changed:
            while not self._waiting and not self._ended:
                self._changed.wait()
            if self._broken:
                raise Cancelled("context canceled")
            if not self._waiting:
                return 0
            target = memoryview(buffer)
            block = self._waiting[0]
            size = min(len(block), len(target))
            target[:size] = block[:size]
            if size < len(block):
                self._waiting[0] = block[size:]
                return size
            self._waiting.popleft()
        self._loop.call_soon_threadsafe(self._capacity.set)
        return size


async def coalesce_chunks(body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """The body in pieces of about a chunk: threads are not called for every packet."""
    parts: list[bytes] = []
    size = 0
    async for data in body:
        parts.append(data)
        size += len(data)
        if size >= limits.CHUNK:
            yield b"".join(parts)
            parts, size = [], 0
    if parts:
        yield b"".join(parts)


async def _feed_intake(intake: _Intake, body: AsyncIterator[bytes]) -> None:
    broken = True
    try:
        async for data in coalesce_chunks(body):
            await intake.put(data)
        broken = False
    finally:
        intake.end(broken=broken)


def _discard_unread(source: io.BufferedReader) -> None:
    for _ in range(limits.UNREAD_MAX // limits.CHUNK):
        if not source.read(limits.CHUNK):
            return


@contextlib.asynccontextmanager
async def open_blocking_stream(body: AsyncIterator[bytes], name: str) -> AsyncIterator[Incoming]:
    """A body as a blocking stream, for the length of a block. The unread rest is read at the end, up to a limit. The
    thread ends with the block, however the block ends."""
    intake = _Intake()
    thread = Pool(name, 1)
    try:
        async with asyncio.TaskGroup() as group:
            filling = group.create_task(_feed_intake(intake, body), name=f"{name}-body")
            source = cast("io.BufferedReader", io.BufferedReader(intake, limits.CHUNK))
            try:
                try:
                    yield Incoming(source, thread)
                finally:
                    # A sender stopped half way may not hear the response.
                    if not isinstance(sys.exc_info()[1], asyncio.CancelledError):
                        await thread.run(_discard_unread, source)
            finally:
                intake.end(broken=True)
                filling.cancel()
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None
    finally:
        await asyncio.to_thread(thread.close)
