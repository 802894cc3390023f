"""Durations are counted by how long they were."""

import pytest

from base.histogram import DurationHistogram


def test_a_duration_is_counted_in_the_next_larger_bucket() -> None:
    durations = DurationHistogram((0.1, 1.0))
    for seconds in (0.05, 0.1, 0.5, 7.0):
        durations.observe(seconds)
    assert durations.counts == [2, 1, 1]
    assert durations.total_s == pytest.approx(7.65)


def test_a_failed_operation_records_no_duration() -> None:
    durations = DurationHistogram()
    with durations.measure():
        pass
    with pytest.raises(KeyError), durations.measure():
        raise KeyError
    assert (sum(durations.counts), durations.failed) == (1, 1)
