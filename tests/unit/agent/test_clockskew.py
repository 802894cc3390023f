"""How two clocks stand to each other, by one question and its response."""

from base.clock import NS
from worker.agent.clockskew import ClockSeen, compare_clocks


def test_clock_skew_assumes_a_response_at_half_the_round_trip() -> None:
    assert compare_clocks(10 * NS, 12 * NS, 8 * NS) == ClockSeen(ahead_s=3.0, round_trip_s=2.0)
    assert compare_clocks(10 * NS, 12 * NS, 11 * NS) == ClockSeen(ahead_s=0.0, round_trip_s=2.0)
