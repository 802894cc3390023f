"""The two calls between members, and their bounds."""

import msgspec

from api.rpc.methods import MESSAGE_BYTES_MAX, Method, Shape
from raft.core.messages import Append, InstallSnapshot, Message

ENVELOPE_BYTES = 1024 * 1024
"""An envelope is closed at this size; a last Append may add its own maximum."""
ENVELOPE_MESSAGES = 256
QUEUE_MESSAGES = 1024
"""Queued messages for a peer. Further messages are dropped, and Raft sends again."""
CHUNK_BYTES = 1024 * 1024
SNAPSHOT_BYTES_MAX = 1024 * 1024 * 1024
"""A snapshot is assembled in memory: larger snapshots are refused."""
SNAPSHOT_STEP_S = 60.0
"""Time for a chunk to leave, and for the response to the last chunk: a slow link may take its time for the whole, but
not stand still."""

assert 2 * ENVELOPE_BYTES + 512 * 1024 < MESSAGE_BYTES_MAX
assert 2 * CHUNK_BYTES < MESSAGE_BYTES_MAX


class Envelope(msgspec.Struct, frozen=True, kw_only=True):
    messages: tuple[Message, ...]
    addr: str = ""
    """The sender's address: a joining member knows nobody's address yet."""


class SnapshotChunk(msgspec.Struct, frozen=True, kw_only=True):
    head: InstallSnapshot | None = None
    """First chunk only: the message without its data."""
    addr: str = ""
    data: bytes = b""
    digest: bytes = b""
    """Last chunk only: blake2b of all data."""


class Ack(msgspec.Struct, frozen=True, kw_only=True):
    pass


MESSAGES = Method("/shoal.Raft/Messages", Envelope, Ack, Shape.CLIENT_STREAM)
SNAPSHOT = Method("/shoal.Raft/Snapshot", SnapshotChunk, Ack, Shape.CLIENT_STREAM)


def estimate_size(message: Message) -> int:
    """About how many bytes a message takes on the wire."""
    if isinstance(message, Append):
        return 64 + sum(len(entry.data) + 16 for entry in message.entries)
    return 64
