"""Messages between two processes of the daemon."""

import socket
import struct
from collections.abc import AsyncIterator

import msgspec
import pytest
import pytest_asyncio

from base.ipc.channel import MESSAGE_BYTES_MAX, Channel


class Note(msgspec.Struct):
    text: str


@pytest_asyncio.fixture
async def ends() -> AsyncIterator[tuple[Channel, socket.socket]]:
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    line = await Channel.over(ours)
    with theirs:
        yield line, theirs
    line.close()


async def test_messages_arrive_as_they_are_sent(ends: tuple[Channel, socket.socket]) -> None:
    line, other = ends
    other.setblocking(False)
    there = await Channel.over(other.dup())
    for message in (Note("a"), b"\xff", "100x24"):
        await there.send(message)
    assert await line.receive(Note) == Note("a")
    assert [await line.receive_any(), await line.receive_any()] == [b"\xff", "100x24"]
    there.close()


@pytest.mark.parametrize(
    "sent",
    [
        struct.pack(">I", MESSAGE_BYTES_MAX + 1),
        struct.pack(">I", 1) + b"\xc1",
        struct.pack(">I", 3) + msgspec.msgpack.encode([1, 2]),
        struct.pack(">I", 9) + b"short",
    ],
)
async def test_a_malformed_message_closes_the_connection(ends: tuple[Channel, socket.socket], sent: bytes) -> None:
    line, other = ends
    other.sendall(sent)
    other.shutdown(socket.SHUT_WR)
    with pytest.raises(ConnectionError):
        await line.receive(Note)
