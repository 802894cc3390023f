"""What `docker info` says on a host whose clock is wrong."""

import pytest

from base.clock import NS
from daemon.swarm.clockcheck import clock_fault

ISSUED, HOUR = 1_800_000_000 * NS, 3600 * NS


@pytest.mark.parametrize(
    ("now", "session_error", "said"),
    [
        (ISSUED - 3 * HOUR, "", "issued at 2027-01-15T08:00:00"),
        (ISSUED, "CERTIFICATE_VERIFY_FAILED: certificate is not yet valid", "is behind"),
        (ISSUED + 9000 * HOUR, "CERTIFICATE_VERIFY_FAILED: certificate has expired", "may be ahead"),
    ],
)
def test_a_wrong_clock_is_named(now: int, session_error: str, said: str) -> None:
    assert said in clock_fault(now, ISSUED, session_error)


def test_a_tolerated_offset_and_other_errors_are_not_blamed_on_the_clock() -> None:
    assert clock_fault(ISSUED - HOUR, ISSUED, "Connection refused") == ""
