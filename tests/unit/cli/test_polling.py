"""The clock that all waits of commands use."""

from types import SimpleNamespace

import pytest

from cli.swarm.common import polling
from cli.swarm.common.polling import Poll


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    made = []
    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: sum(made), sleep=made.append))
    return made


def test_a_wait_that_times_out_returns_the_pending_work(pauses, capsys):
    assert Poll(2, interval_s=1).await_end(lambda: "the job") == "the job"
    assert pauses == [1, 1, 1]
    assert capsys.readouterr().err == "waiting for the job to end\n"


def test_an_end_during_the_last_pause_counts():
    results = iter(["the job", ""])
    assert Poll(1, interval_s=5).await_end(lambda: next(results)) == ""


def test_a_note_is_repeated_only_after_a_change(capsys):
    poll = Poll()
    for line in ("ann", "ann", "bob", "ann"):
        poll.note(line)
    assert capsys.readouterr().err.split() == ["ann", "bob", "ann"]
