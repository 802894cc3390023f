"""Finds labels whose whole name is a near miss of one of Shoal's. Pure.

A deployment refuses them, so the rule is much narrower than the suggestions in `names.py`: other programs' labels, such
as `shop.volumes`, and a user's own, such as `shoal.team`, must pass.
"""

import re
from itertools import islice
from typing import Final

from api.types.swarm import ServiceSpec
from manager.labels.definitions import FOLLOW
from manager.labels.names import FAMILIES, NAMES, NAMESPACE, SET_BY_SHOAL, is_service_label

SHORT_NAME: Final = 13
"""A name of up to this many characters may differ by one edit, and a longer one by two."""
CANDIDATES_MAX: Final = 100
"""Limits the work for one request."""
_WORD: Final = NAMESPACE.removesuffix(".")
_SEPARATORS: Final = re.compile(r"[-_]")


def find_misspellings(spec: ServiceSpec) -> dict[str, str]:
    """For each such label of the service or of its containers, the name that was probably meant."""
    names = sorted({*spec.labels, *spec.task_template.container_spec.labels})
    candidates = islice((name for name in names if _begins_like_ours(name) and not _is_known(name)), CANDIDATES_MAX)
    return {name: intended for name in candidates if (intended := _intended_name(name))}


def _is_known(name: str) -> bool:
    return is_service_label(name) or name == FOLLOW or name in SET_BY_SHOAL


def _begins_like_ours(name: str) -> bool:
    lengths = range(len(_WORD) - 1, len(_WORD) + 2)
    return any(_is_within(name[:length].lower(), _WORD, 1) for length in lengths)


def _intended_name(name: str) -> str:
    """The nearest one; empty if none is near."""
    # Each entry has the part of `name` to compare, the known text, and the rest that the user chooses.
    comparisons = [(name, known, "") for known in sorted(NAMES)]
    for family in FAMILIES:
        *words, rest = name.split(".", family.count("."))
        if rest and len(words) == family.count("."):
            comparisons.append((name.removesuffix(rest), family, rest))
    for edits in (0, 1, 2):
        for actual, known, rest in comparisons:
            if (edits < 2 or len(known) > SHORT_NAME) and _is_within(
                _normalize_name(actual), _normalize_name(known), edits
            ):
                return known + rest
    return ""


def _normalize_name(name: str) -> str:
    return _SEPARATORS.sub(".", name.lower())


def _is_within(one: str, other: str, edits: int) -> bool:
    """An edit inserts, deletes or replaces a character, or swaps two neighbors."""
    if one == other:
        return True
    if not edits or abs(len(one) - len(other)) > edits:
        return False
    while one[:1] == other[:1]:
        one = one[1:]
        other = other[1:]
    rests = [(one[1:], other), (one, other[1:]), (one[1:], other[1:])]
    if one[:2] == other[:2][::-1]:
        rests.append((one[2:], other[2:]))
    return any(_is_within(*pair, edits - 1) for pair in rests)
