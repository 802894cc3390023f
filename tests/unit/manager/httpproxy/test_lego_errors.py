"""What the leader reads from lego's output."""

from datetime import UTC, datetime

import pytest

from manager.httpproxy.lego import retry_after_s

NOW_S = datetime(2026, 10, 14, 1, tzinfo=UTC).timestamp()
LIMITED = "acme: error: 429 :: urn:ietf:params:acme:error:rateLimited :: too many certificates, retry after {} UTC: see"


@pytest.mark.parametrize(
    ("output", "wait_s"),
    [
        (LIMITED.format("2026-10-14 03:00:00"), 7200),
        (LIMITED.format("2026-10-14 00:00:00"), 0),
        (LIMITED.format("2026-13-14 03:00:00"), 0),
        ("the DNS provider says: retry after 2026-10-14 03:00:00 UTC", 0),
    ],
)
def test_the_end_of_a_rate_limit(output, wait_s):
    assert retry_after_s(output, NOW_S) == wait_s
