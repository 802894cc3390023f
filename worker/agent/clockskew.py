"""The difference between this node's clock and the leading manager's, from heartbeats. Pure."""

import msgspec

from base.clock import NS


class ClockSeen(msgspec.Struct, frozen=True):
    ahead_s: float
    """Seconds ahead of the manager's clock, negative if behind. Accurate to half of the round trip."""
    round_trip_s: float


def compare_clocks(sent_ns: int, received_ns: int, theirs_ns: int) -> ClockSeen:
    """Theirs was read between the two moments of ours."""
    return ClockSeen(((sent_ns + received_ns) / 2 - theirs_ns) / NS, (received_ns - sent_ns) / NS)
