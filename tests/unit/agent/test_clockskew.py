"""How two clocks stand to each other, by one question and its response."""

from __future__ import annotations

from base.clock import NS
from worker.agent.clockskew import ClockSeen, compared


def test_the_answer_was_given_half_way() -> None:
    assert compared(10 * NS, 12 * NS, 8 * NS) == ClockSeen(ahead_s=3.0, round_trip_s=2.0)
    assert compared(10 * NS, 12 * NS, 11 * NS) == ClockSeen(ahead_s=0.0, round_trip_s=2.0)


def test_managers_of_older_releases_do_not_tell() -> None:
    assert compared(10 * NS, 12 * NS, 0) is None
