"""Operators' endpoints, no part of Docker's API, for `shoald debug` and `shoald ca`."""

from __future__ import annotations

from typing import Protocol

from aiohttp import web

from api.server.http import Route, reply
from api.types.base import Api


class NetworkCheck(Api, kw_only=True):
    """The state of the data plane of swarm networks, after a check that repaired as much as possible."""

    desired_index: int
    """Raft index of the managers' last word."""
    applied_index: int
    lag: int
    repairs: list[str]
    failures: list[str]


class TaskMove(Api, kw_only=True):
    """A task's move from one node to another, both by host name."""

    slot: int
    task: str
    source: str
    target: str


class ServiceMoves(Api, kw_only=True):
    """The moves that would even out a service, in their order. With `moves_per_minute` 0 rebalancing is off, and no
    task moves."""

    service: str
    moves_per_minute: int
    moves: list[TaskMove]


class RootCaStatus(Api, kw_only=True):
    """How the replacement of the swarm's root stands."""

    digest: str
    """Digest of the root in join tokens."""
    rotating: bool
    waiting_for: list[str]
    """Nodes without a certificate of the new root, by host name (or id)."""


class ClockCheck(Api, kw_only=True):
    """This host's clock beside the leading manager's."""

    ahead_ms: float
    """Less than 0: behind. Right to half of the round trip."""
    round_trip_ms: float


class MemberCheck(Api, kw_only=True):
    """A manager as seen by the leader."""

    addr: str
    heard: bool
    behind: int
    """Unacknowledged entries of the log."""


class PeerCheck(Api, kw_only=True):
    """The overlay data path to another node."""

    addr: str
    port: int
    """UDP."""
    state: str
    """`responds`, `silent` (has responded before), `no-contact` or `unknown`."""
    path_mtu: int
    """0 while unknown."""


class NodeCheck(Api, kw_only=True):
    """The node's state in its swarm; nothing is looked up or changed for this answer."""

    clock: ClockCheck | None
    """None while no manager has reported it."""
    network_lag: int
    """Lag of the kernel's networks behind the managers' last word; 0: none."""
    managers: list[MemberCheck]
    """Empty except on the leader."""
    clocks: dict[str, float]
    """On the leader: by how many ms each node's clock is ahead, by node id."""
    peers: list[PeerCheck] = []
    """The nodes that share an overlay network with this one."""


class DebugBackend(Protocol):
    def node(self) -> NodeCheck: ...

    async def network_check(self) -> NetworkCheck: ...

    async def network_rekey(self) -> NetworkCheck: ...

    async def rebalance(self) -> list[ServiceMoves]: ...

    async def root_ca(self) -> RootCaStatus: ...

    async def rotate_root_ca(self) -> None: ...


def routes(backend: DebugBackend) -> list[Route]:
    """The routes of this area."""

    async def network_check(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.network_check())

    async def network_rekey(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.network_rekey())

    async def rebalance(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.rebalance())

    async def root_ca(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.root_ca())

    async def rotate_root_ca(request: web.Request) -> web.StreamResponse:
        await backend.rotate_root_ca()
        return reply(request, await backend.root_ca())

    async def node(request: web.Request) -> web.StreamResponse:
        return reply(request, backend.node())

    return [
        Route("GET", "/debug/node", node),
        Route("POST", "/debug/root-ca", root_ca),
        Route("POST", "/debug/rotate-root-ca", rotate_root_ca),
        Route("POST", "/debug/network-check", network_check),
        Route("POST", "/debug/network-rekey", network_rekey),
        Route("POST", "/debug/rebalance", rebalance),
    ]
