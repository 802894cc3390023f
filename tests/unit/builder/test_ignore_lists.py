"""Patterns as clients are told them, and which patterns may match nothing."""

from fnmatch import fnmatchcase

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile.globs import Ignored, may_match_nothing, patterns_of


def test_patterns_are_clean_and_seen_from_the_context() -> None:
    text = "\ufeff# a comment\n\n /a/b/ \n./c//d\n! /e/*\n!\n # no comment\n/\n..\n"
    assert patterns_of(text) == ["a/b", "c/d", "!e/*", "!", "# no comment", "/", ".."]


@pytest.mark.parametrize(("path", "may"), [("a", False), ("a*", True), ("a?", True), ("[a]", True), (r"a\*", False)])
def test_which_patterns_may_match_no_file(path: str, may: bool) -> None:
    assert may_match_nothing(path) is may


PATHS = st.lists(st.sampled_from(["a", "b", "ab", ".b"]), min_size=1, max_size=4)
PATTERNS = st.lists(st.sampled_from(["a", "b", "ab", "*", "**", "?", "a*", "*b", "[ab]", ".b"]), min_size=1, max_size=3)


def matches(pattern, path):
    """Whether the components of a pattern match those of a path, or of a directory above it."""
    if not pattern:
        return True
    if not path:
        return False
    if pattern[0] == "**":
        return any(matches(pattern[1:], path[skipped:]) for skipped in range(len(path)))
    return fnmatchcase(path[0], pattern[0]) and matches(pattern[1:], path[1:])


@given(st.lists(st.tuples(st.sampled_from(["", "/", "./", "!", "! /"]), PATTERNS), max_size=5), PATHS)
def test_the_last_matching_pattern_decides(rules, path):
    text = "".join(f"{prefix}{'/'.join(pattern)}\n# comment\n" for prefix, pattern in rules)
    verdicts = [not prefix.startswith("!") for prefix, pattern in rules if matches(pattern, path)]
    expected = verdicts[-1] if verdicts else False
    assert Ignored(text.splitlines())("/".join(path)) is expected
    assert Ignored(patterns_of(text))("/".join(path)) is expected


@given(st.text(alphabet="ab/.*?[]^-!\\# \n\r\0é\udcff", max_size=12), PATHS)
def test_any_file_is_read_or_refused(text, path):
    try:
        outcome = str(Ignored(patterns_of(text))("/".join(path)))
    except InvalidArgument as error:
        outcome = error.message
    assert outcome.startswith(("True", "False", "syntax error in pattern"))
