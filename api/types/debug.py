"""Responses of the endpoints below `/debug`."""

from __future__ import annotations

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
    in_tunnel: bool = False
    """`addr` and `port` are then those of WireGuard, outside the tunnel, as far as this node knows them."""


class HostCheck(Api, kw_only=True):
    """See `HostFinding`."""

    check: str
    what: str
    hint: str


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
    findings: list[HostCheck] = []
    wireguard_error: str = ""
    wireguard_peers: dict[str, bool] | None = None
    """By address in the tunnel: whether the node responds to this one. Without those whose check has no result yet.
    None in earlier releases."""
