"""Finds labels whose whole name is a near miss of one of Shoal's. Pure.

A deployment refuses them, so the rule is much narrower than the suggestions in `names.py`: other programs' labels, such
as `shop.volumes`, and a user's own, such as `shoal.team`, must pass.
"""

import re
from itertools import islice
from typing import Final

from api.types.swarm import ServiceSpec
from base.spelling import count_edits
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
    return any(count_edits(name[:length].lower(), _WORD, 1) <= 1 for length in lengths)


def _intended_name(name: str) -> str:
    """The nearest one; empty if none is near."""
    # Each entry has the part of `name` to compare, the known text, and the rest that the user chooses.
    comparisons = [(name, known, "") for known in sorted(NAMES)]
    for family in FAMILIES:
        *words, rest = name.split(".", family.count("."))
        if rest and len(words) == family.count("."):
            comparisons.append((name.removesuffix(rest), family, rest))
    near = []
    for actual, known, rest in comparisons:
        limit = 2 if len(known) > SHORT_NAME else 1
        edits = count_edits(_normalize_name(actual), _normalize_name(known), limit)
        if edits <= limit:
            near.append((edits, known + rest))
    return min(near, key=lambda pair: pair[0], default=(0, ""))[1]


def _normalize_name(name: str) -> str:
    return _SEPARATORS.sub(".", name.lower())
