"""Subordinate ids: whose they are, and which are free."""

import pytest

from daemon.userns import free_range, ranges_of

TEXT = "joe:300000:65536\n1000:200000:1000\nann:100000:65536\n\nbroken\njoe:x:1\n"


def test_id_ranges_are_found_by_user_name_and_uid() -> None:
    assert ranges_of(TEXT, "joe", 1000) == [(200000, 1000), (300000, 65536)]
    assert ranges_of(TEXT, "eve", 7) == []


@pytest.mark.parametrize(
    ("texts", "first"),
    [
        (["", ""], 100000),
        (["a:200000:65536", ""], 100000),
        (["a:100000:65536", "b:165536:65536"], 231072),
        (["a:165535:1"], 165536),
        (["a:1000:10"], 100000),
    ],
)
def test_new_ranges_overlap_with_none(texts: list[str], first: int) -> None:
    assert free_range(*texts) == first
