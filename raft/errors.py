"""The errors for callers of raft. Each is of the project's error kinds."""

from typing import TYPE_CHECKING, Any

from api.errors import Internal, Unavailable

if TYPE_CHECKING:
    import asyncio


def fail(waiter: asyncio.Future[Any], error: Exception) -> None:
    """Give the error to the waiter, if still present. asyncio does not complain of an unseen error."""
    if not waiter.done():
        waiter.set_exception(error)
        waiter.exception()


class LeadershipLost(Unavailable):
    """The leader stepped down before the proposal was committed: its outcome is not known."""

    def __init__(self) -> None:
        super().__init__("the manager lost leadership before the change was agreed; it may or may not take effect")


class StorageCorrupt(Internal):
    """A record of the raft log is missing or fails its checksum: this member must not go on."""


class LogRolledBack(StorageCorrupt):
    """The leader has shown that the log lacks entries which this member had acknowledged."""

    def __init__(self) -> None:
        super().__init__("the raft log lacks entries that this manager had acknowledged: its disk was rolled back")
