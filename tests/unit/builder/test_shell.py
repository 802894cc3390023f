"""Words of a Dockerfile: quotes, escapes, variables."""

from fnmatch import fnmatchcase

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile import patterns, shell
from worker.engine.builder.dockerfile.words import words_of

ENV = {"A": "1", "B": "two words", "EMPTY": "", "P": "/x/z.tar.gz", "STAR": "*s"}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("$A", "1"), ("${A}x", "1x"), ("x$A-y", "x1-y"), ("$NONE", ""), ("${NONE:-d}", "d"), ("${A:-d}", "1"),
        ("${A:+yes}", "yes"), ("${NONE:+yes}", ""), ("${EMPTY:-d}", "d"), ("${NONE:-$A}", "1"),
        ("${NONE:-${B}}", "two words"),
        ("'$A'", "$A"), ('"$A"', "1"), (r"\$A", "$A"), (r'"\$A"', "$A"), (r"a\ b", "a b"), ('"a\\b"', "a\\b"),
        ("${A:?x}", "1"), ("${EMPTY?x}", ""), ("${EMPTY-d}", ""), ("${NONE-d}", "d"), ("${EMPTY+set}", "set"),
        ("${P##*/}", "z.tar.gz"), ("${P#*/}", "x/z.tar.gz"), ("${P%.*}", "/x/z.tar"), ("${P%%.*}", "/x/z"),
        ("${P/x/$A}", "/1/z.tar.gz"), ("${P//?z/'-'}", "/x-.tar.-"), (r"${STAR#\*}", "s"), ("${STAR#*}", "*s"),
        ('${NONE:-"q \'x"}', "q 'x"), ("${P/nothing/x}", "/x/z.tar.gz"),
        ("$", "$"), ("a$", "a$"), ("$$A", "A"), ("'it'\"s\"", "its"), ("", ""),
    ],
)  # fmt: skip
def test_variables_are_expanded(text: str, value: str) -> None:
    assert shell.expand(text, ENV.get) == value


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("80 443/tcp", ["80", "443/tcp"]), ("$B", ["two", "words"]), ('"$B"', ["two words"]) , ("$NONE", []),
        ("a$B c", ["atwo", "words", "c"]), ("'a b' c", ["a b", "c"]),
    ],
)  # fmt: skip
def test_words_are_split(text: str, found: list[str]) -> None:
    assert shell.split(text, ENV.get) == found


@pytest.mark.parametrize(
    ("text", "told"),
    [("${A", "missing ':'"), ("'a", "single-quote"), ('"a', "double-quote"),
     ("${A:!x}", "unsupported modifier"), ("${NONE:?no luck}", "NONE: no luck"),
     ("${EMPTY:?}", "not allowed to be unset"), (r"${A#\1}", "invalid escape"), ("${A/1}", "matching /"),
     ("${", "missing '}'"), ("${}", "bad substitution")],
)  # fmt: skip
def test_invalid_expansion_syntax_is_reported_with_its_cause(text: str, told: str) -> None:
    with pytest.raises(InvalidArgument, match="failed to process") as caught:
        shell.expand(text, ENV.get)
    assert told in caught.value.message


def test_variables_in_heredocs_are_expanded() -> None:
    text = "$A '${A}' \"$B\" \\$A \\\\ `x` $(x)"
    assert shell.fill(text, ENV.get) == "1 '1' \"two words\" $A \\ `x` $(x)"


@given(st.text(alphabet="ab*?", max_size=8), st.text(alphabet="ab", max_size=12))
def test_patterns_are_those_of_the_shell(pattern: str, value: str) -> None:
    matching = [size for size in range(len(value) + 1) if fnmatchcase(value[:size], pattern)]
    ends = [size for size in range(len(value) + 1) if fnmatchcase(value[len(value) - size :], pattern)]
    for longest, choose in ((False, min), (True, max)):
        prefix = patterns.without_prefix(value, pattern, "\\", longest=longest)
        suffix = patterns.without_suffix(value, pattern, "\\", longest=longest)
        assert prefix == value[choose(matching, default=0) :]
        assert suffix == value[: len(value) - choose(ends, default=0)]


@given(st.text(alphabet="ab*?", min_size=1, max_size=6), st.text(alphabet="ab", max_size=10))
def test_the_first_and_longest_match_is_replaced(pattern: str, value: str) -> None:
    spans = [(start, end) for start in range(len(value) + 1) for end in range(len(value), start - 1, -1)]
    around = ([value[:start], value[end:]] for start, end in spans if fnmatchcase(value[start:end], pattern))
    assert patterns.split_at(value, pattern, "\\", every=False) == next(around, [value])


def test_expansion_honors_a_backtick_as_escape_character() -> None:
    assert shell.expand("`$A c:\\dir", ENV.get, "`") == "$A c:\\dir"


@given(st.text())
def test_any_text_is_read_or_refused(text: str) -> None:
    for read in (shell.expand, shell.split):
        try:
            read(text, ENV.get)
        except InvalidArgument:
            pass


@given(st.text(alphabet=st.characters(blacklist_characters="'\"\\$", blacklist_categories=["Cs"])))
def test_text_without_special_characters_is_unchanged(text: str) -> None:
    assert shell.expand(text, {}.get) == text
    assert words_of(text) == text.split()
