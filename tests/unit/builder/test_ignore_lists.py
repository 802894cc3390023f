"""Patterns as clients are told them, and which patterns may match nothing."""

from __future__ import annotations

import pytest

from worker.engine.builder.dockerfile.globs import may_match_nothing, patterns_of


def test_patterns_are_clean_and_seen_from_the_context() -> None:
    text = "\ufeff# a comment\n\n /a/b/ \n./c//d\n! /e/*\n!\n # no comment\n/\n..\n"
    assert patterns_of(text) == ["a/b", "c/d", "!e/*", "!", "# no comment", "/", ".."]


@pytest.mark.parametrize(("path", "may"), [("a", False), ("a*", True), ("a?", True), ("[a]", True), (r"a\*", False)])
def test_what_may_match_nothing(path: str, may: bool) -> None:
    assert may_match_nothing(path) is may
