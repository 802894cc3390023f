"""The wait between failing attempts."""

from base.backoff import backoff_delay


def test_the_wait_grows_from_the_first_to_the_longest():
    assert [backoff_delay(failures, 0.5, 3) for failures in range(6)] == [0.5, 0.5, 1, 2, 3, 3]
    assert [backoff_delay(failures, 60, 3600, factor=3) for failures in (1, 2, 3, 10**9)] == [60, 180, 540, 3600]
