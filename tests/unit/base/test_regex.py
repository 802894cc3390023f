"""Patterns of clients: the syntax they know, and no search without end."""

import time

import pytest

from base import regex


def test_a_search_takes_time_in_proportion_to_the_text() -> None:
    """In Python's own engine this one takes longer than anybody lives."""
    before = time.process_time()
    assert not regex.finds("^(a+)+$", "a" * 5000 + "b")
    assert not regex.finds("(x+x+)+y", "x" * 5000)
    assert time.process_time() - before < 2


@pytest.mark.parametrize("pattern", ["(", "a{5000}", "(?=a)", "((a{100}){100}){100}", "a" * 20_000])
def test_an_invalid_pattern_matches_nothing(pattern: str) -> None:
    with pytest.raises(regex.BadPattern):
        regex.compile_pattern(pattern)
    assert not regex.finds(pattern, "aaa")


def test_a_search_accepts_any_text() -> None:
    assert regex.finds("ü.$", "xüy")
    assert regex.finds("a$", "b\udc80a")
    assert regex.compile_pattern("[^/]*", dot_all=True).covers("a\nb")
    assert not regex.compile_pattern("[^/]*").covers("a/b")
    assert regex.compile_pattern("a.b", dot_all=True).covers("a\nb")
