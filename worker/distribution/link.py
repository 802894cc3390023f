"""What image distribution needs of a swarm member. A host outside of a swarm does not load gRPC for it."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Protocol

import msgspec

from api.rpc.methods import Method
from api.types.peers import PeerAddress

if TYPE_CHECKING:
    from worker.peers.stream import PeerStream


class Leader(Protocol):
    async def ask[Req, Resp](self, method: Method[Req, Resp], request: Req) -> Resp: ...


class Peers(Protocol):
    def serve(self, service: str, handler: Callable[[PeerStream], Awaitable[None]]) -> None: ...

    def connect(self, peer: PeerAddress, service: str) -> AbstractAsyncContextManager[PeerStream]: ...


class SwarmLink(msgspec.Struct, frozen=True):
    node_id: str
    leader: Leader
    peers: Peers
