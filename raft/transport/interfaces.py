"""The interface between node and transport. A transport may lose messages, but not forge them."""

from collections.abc import Iterable, Mapping
from typing import Protocol

from raft.core.messages import Message


class TransportEvents(Protocol):
    """Called on the event loop; every call returns at once."""

    def receive(self, message: Message) -> None: ...

    def connection_lost(self, peer: int) -> None:
        """A working connection broke."""
        ...

    def on_unreachable(self, peer: int) -> None:
        """Messages to the peer were dropped."""
        ...

    def snapshot_done(self, peer: int, *, delivered: bool) -> None: ...


class Transport(Protocol):
    async def run(self, raft_id: int, events: TransportEvents) -> None:
        """Carry messages until cancelled."""
        ...

    def set_peers(self, peers: Mapping[int, str]) -> None:
        """Addresses of all other members. Links to former members end after their queued messages are sent."""
        ...

    def send(self, messages: Iterable[Message]) -> None:
        """Queue messages. Messages beyond the queue's limit are dropped and reported."""
        ...
