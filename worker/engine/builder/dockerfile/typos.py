"""Guesses what a misspelt word was meant to be. Pure."""

from collections.abc import Iterable

TYPOS_MAX = 2
_WORD_MAX = 100
"""Nobody has typed a longer word."""


def find_nearest(word: str, known: Iterable[str]) -> str:
    """The most similar of the known words, of several the first; "" if none is similar, or if the word is known."""
    if len(word) > _WORD_MAX:
        return ""
    distances = [(_edit_distance(word, other, TYPOS_MAX), other) for other in known]
    least, closest = min(distances, key=lambda pair: pair[0], default=(0, ""))
    return closest if 0 < least <= TYPOS_MAX else ""


def _edit_distance(one: str, other: str, limit: int) -> int:
    """How many letters to change, add or take away (Levenshtein), or `limit + 1` if that is more than `limit`."""
    if one == other:
        return 0
    if not limit or abs(len(one) - len(other)) > limit:
        return limit + 1
    same = 0
    while one[same : same + 1] == other[same : same + 1]:
        same += 1
    edits = ((1, 1), (1, 0), (0, 1))
    return 1 + min(_edit_distance(one[same + left :], other[same + right :], limit - 1) for left, right in edits)
