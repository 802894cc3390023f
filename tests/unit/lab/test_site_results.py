"""The site test's verdicts."""

import math

import pytest

from tests.site.results import Limit, Request, Run, impact, overlaps, row_problems, since_last_failure

REQUESTS = [Request(1, 0.0), Request(2, 1.0, "HTTP 503"), Request(3, 2.0), Request(4, 3.0)]


@pytest.mark.parametrize(
    ("stored", "problems"),
    [
        ([1, 3, 4], []),
        ([1, 2, 3, 4, 5], []),
        ([1, 2, 4], ["1 acknowledged rows are lost, first [3]"]),
        ([1, 2, 2, 3, 4, 4], ["2 rows are stored more than once, first [2, 4]"]),
    ],
)
def test_acknowledged_rows_must_be_stored_exactly_once(stored, problems):
    assert row_problems(REQUESTS, stored) == problems


def test_an_outage_spans_failures_that_are_close_together():
    failures = [Request(row, sent, "HTTP 504") for row, sent in enumerate([9.9, 10.0, 12.0, 15.0, 25.0, 30.0])]
    cost = impact([*failures, Request(9, 11.0)], 10.0, 30.0)
    assert (cost.requests, cost.failed) == (5, 4)
    assert cost.outage_s == pytest.approx(5.2 + 0.2)
    assert cost.exceeded(Limit()) == cost.exceeded(Limit(failed=4, outage_s=6)) == []
    assert len(cost.exceeded(Limit(failed=0, outage_s=5))) == 2
    assert impact(REQUESTS, 2.0, 9.0).outage_s == 0


def test_only_requests_after_the_last_failure_show_a_recovery():
    assert {request.row for request in since_last_failure(REQUESTS, 0.0)} == {3, 4}
    assert {request.row for request in since_last_failure(REQUESTS, 2.5)} == {4}


def test_overlapping_container_runs_are_detected():
    old, new = Run("old", 0, 10), Run("new", 10, math.inf)
    assert overlaps([new, old]) == []
    assert overlaps([Run("new", 9, math.inf), old]) == ["new started while old was still running"]


def test_only_errors_of_a_slow_machine_are_no_wrong_responses() -> None:
    errors = ["TimeoutError", "HTTP 503 (timeout expired)", "HTTP 502 (Bad Gateway)", "ConnectionResetError"]
    cost = impact([Request(row, row, error) for row, error in enumerate(errors)], 0, 10)
    assert cost.wrong_responses(Limit(failed=0)) == errors[2:]
    assert cost.wrong_responses(Limit(outage_s=20)) == []
