"""Choosing a manager."""

import random

import pytest

from api.errors import Unavailable
from api.rpc.codes import NotLeader
from api.rpc.errors import NoResponse
from worker.agent.limits import (
    BACKOFF_FIRST_S,
    BACKOFF_LONG_S,
    BACKOFF_MAX_S,
    BACKOFF_SHORT_TRIES,
    LEADER_GONE_S,
    SESSION_SETTLED_S,
    SILENT_S,
)
from worker.agent.managers import Search, backoff_s, choose


def test_the_manager_that_failed_is_not_tried_first() -> None:
    rng = random.Random(1)
    assert {choose(["a", "b", "c"], [], "a", rng) for _ in range(50)} == {"b", "c"}
    assert choose(["a"], [], "a", rng) == "a"
    assert choose([], ["s"], "", rng) == "s"
    assert choose(["k"], ["s"], "k", rng) == "k", "seeds count only while no manager is known"
    assert choose([], [], "", rng) == ""


def test_the_reconnect_delay_grows_up_to_its_limit() -> None:
    rng = random.Random(1)
    assert max(backoff_s(1, rng) for _ in range(200)) <= BACKOFF_FIRST_S
    for failures, limit in ((BACKOFF_SHORT_TRIES, BACKOFF_MAX_S), (1_000_000, BACKOFF_LONG_S)):
        waits = [backoff_s(failures, rng) for _ in range(200)]
        assert limit * 0.9 < max(waits) <= limit


# --- one try after the other --------------------------------------------------------------------------------------


def test_a_named_leader_is_tried_at_once_and_names_are_not_followed_in_a_circle() -> None:
    search = Search(["a:1"], random.Random(1))
    assert search.next([], 0.0) == "a:1"
    search.record_attempt(NotLeader("b:1"), 0.1, had_session=False)
    assert search.pause_s() == 0
    assert search.next(["c:1"], 0.1) == "b:1"
    search.record_attempt(NotLeader("a:1"), 0.2, had_session=False)
    assert search.pause_s() > 0
    assert search.next(["c:1"], 0.2) == "c:1"


def test_a_leader_that_was_silent_just_now_is_not_followed() -> None:
    search = Search([], random.Random(1))
    assert search.next(["a:1"], 0.0) == "a:1"
    search.record_attempt(NoResponse("nothing"), 1.0, had_session=False)
    for now, then in ((1.0 + LEADER_GONE_S / 2, "b:1"), (1.0 + LEADER_GONE_S * 2, "a:1")):
        assert search.next(["b:1"], now) == "b:1"
        search.record_attempt(NotLeader("a:1"), now, had_session=False)
        assert search.next(["b:1"], now) == then


def test_a_silent_manager_is_skipped_for_a_while() -> None:
    search = Search([], random.Random(1))
    assert search.next(["a:1"], 0.0) == "a:1"
    search.record_attempt(NoResponse("nothing"), 0.0, had_session=False)
    known = ["a:1", "b:1", "c:1"]
    tried = []
    for now in (1.0, 2.0, 3.0, 4.0, 5.0, 6.0):
        tried.append(search.next(known, now))
        search.record_attempt(None, now, had_session=False)
    assert set(tried) == {"b:1", "c:1"}
    later = []
    for step in range(20):
        later.append(search.next(known, SILENT_S + step))
        search.record_attempt(None, SILENT_S + step, had_session=False)
    assert "a:1" in later


@pytest.mark.parametrize(("lasted_s", "limit_s"), [(SESSION_SETTLED_S / 2, BACKOFF_LONG_S), (60.0, BACKOFF_FIRST_S)])
def test_only_a_lasting_session_resets_the_backoff(lasted_s: float, limit_s: float) -> None:
    search = Search(["a:1"], random.Random(1))
    for _ in range(BACKOFF_SHORT_TRIES * 2):
        search.next([], 0.0)
        search.record_attempt(Unavailable("no"), 0.0, had_session=False)
    search.next([], 0.0)
    search.record_attempt(None, lasted_s, had_session=True)
    assert limit_s * 0.8 < max(search.pause_s() for _ in range(200)) <= limit_s


def test_without_any_address_there_is_nothing_to_try() -> None:
    search = Search([], random.Random(1))
    assert search.next([], 0.0) == ""
    search.record_attempt(None, 0.0, had_session=False)
    assert search.next(["a:1"], 1.0) == "a:1"
