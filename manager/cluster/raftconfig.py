"""From the swarm spec's Raft settings to Raft's own. Pure.

The API's ticks are said to be seconds, and dockerd's defaults (1 and 3) would leave a swarm without a leader for three
to six seconds. Here `ElectionTick` counts thirds of a second, `HeartbeatTick` fifths: the defaults come to 1 s and 0.2
s. With these, a single late heartbeat costs no election, and managers at rest cost little.
"""

import msgspec

from api.types.swarm import RaftConfig as Wished
from raft.core.limits import Limits
from raft.interfaces import RaftConfig

ELECTION_TICKS = 10
"""Ticks of Raft (0.1 s) in three of `ElectionTick`."""
HEARTBEAT_TICKS = 2
"""And in one of `HeartbeatTick`."""
HEARTBEATS_MIN = 3
"""In an election timeout."""

COUNT_MAX = 2**63 - 1
"""The API has unsigned numbers, and SQLite signed ones."""

DEFAULT = RaftConfig(limits=Limits(heartbeat_tick=HEARTBEAT_TICKS))
"""For a manager without knowledge of its swarm's settings."""


def raft_settings(settings: Wished, present: RaftConfig) -> RaftConfig:
    """`present` with the swarm's settings; a 0 leaves the present value."""
    heartbeat = settings.heartbeat_tick * HEARTBEAT_TICKS or present.limits.heartbeat_tick
    election = settings.election_tick * ELECTION_TICKS // 3 or present.limits.election_tick
    limits = msgspec.structs.replace(
        present.limits, heartbeat_tick=heartbeat, election_tick=max(election, HEARTBEATS_MIN * heartbeat)
    )
    return msgspec.structs.replace(
        present,
        limits=limits,
        snapshot_interval=settings.snapshot_interval or present.snapshot_interval,
        log_entries_for_slow_followers=settings.log_entries_for_slow_followers
        or present.log_entries_for_slow_followers,
        keep_old_snapshots=min(settings.keep_old_snapshots or 0, COUNT_MAX),
    )
