"""How far one word is from another. Pure."""

from collections.abc import Iterable

TYPOS_MAX = 2
_WORD_MAX = 100
"""Nobody has typed a longer word."""


def find_nearest(word: str, known: Iterable[str]) -> str:
    """The most similar of the known words, of several the first; "" if none is similar, or if the word is known."""
    if len(word) > _WORD_MAX:
        return ""
    distances = [(count_edits(word, other, TYPOS_MAX), other) for other in known]
    least, closest = min(distances, key=lambda pair: pair[0], default=(0, ""))
    return closest if 0 < least <= TYPOS_MAX else ""


def count_edits(one: str, other: str, limit: int) -> int:
    """Returns `limit + 1` for more than `limit`. An edit inserts, deletes or replaces a character, or swaps two
    neighbors."""
    if one == other:
        return 0
    if not limit or abs(len(one) - len(other)) > limit:
        return limit + 1
    while one[:1] == other[:1]:
        one, other = one[1:], other[1:]
    rests = [(one[1:], other), (one, other[1:]), (one[1:], other[1:])]
    if one[:2] == other[:2][::-1]:
        rests.append((one[2:], other[2:]))
    return 1 + min(count_edits(*pair, limit - 1) for pair in rests)
