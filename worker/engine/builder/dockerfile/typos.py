"""Guesses what a misspelt word was meant to be. Pure."""

from __future__ import annotations

from collections.abc import Iterable

TYPOS_MAX = 2


def nearest(word: str, known: Iterable[str]) -> str:
    """The most similar of the known words, of several the first; "" if none is similar, or if the word is known."""
    near = [(distance(word, each), each) for each in known]
    least, found = min(near, key=lambda pair: pair[0], default=(0, ""))
    return found if 0 < least <= TYPOS_MAX else ""


def distance(one: str, other: str) -> int:
    """How many letters to change, add or take away (Levenshtein)."""
    row = list(range(len(other) + 1))
    for at, letter in enumerate(one, 1):
        last, row[0] = row[0], at
        for column, wanted in enumerate(other, 1):
            last, row[column] = row[column], min(row[column] + 1, row[column - 1] + 1, last + (letter != wanted))
    return row[-1]
