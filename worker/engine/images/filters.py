"""The filters of `docker images`. Pure."""

import re
from collections.abc import Callable, Mapping, Sequence

from api.errors import InvalidArgument
from api.wire.filters import boolean_filter, matches_labels
from api.wire.pruning import parse_cutoff_time
from base import regex
from base.clock import parse_time
from worker.engine.images.model import ImageConfig, ImageRecord, Index, labels_of
from worker.engine.images.reference import Reference

Passing = Callable[[ImageRecord, Sequence[Reference]], Sequence[Reference] | None]
"""Takes an image with its names. Returns the names to list, or None for an image that the filters exclude."""


def make_matcher(index: Index, filters: Mapping[str, Sequence[str]], name: str, now_ns: int) -> Passing:
    """The filters as one function. For `name` and `now_ns` see `views.list_images`.

    Raises: NotFound for an unknown image in `before` or `since`, InvalidArgument for an impossible value.
    """
    dangling = boolean_filter(filters, "dangling")
    patterns = [compile_glob(pattern) for pattern in [*filters.get("reference", ()), *([name] if name else [])]]
    before = [created_ns(index.configs[index.get(text)]) for text in filters.get("before", ())]
    before += [parse_cutoff_time(text, now_ns) for text in filters.get("until", ())]
    since = [created_ns(index.configs[index.get(text)]) for text in filters.get("since", ())]

    def select_references(record: ImageRecord, references: Sequence[Reference]) -> Sequence[Reference] | None:
        config = index.configs[record.id]
        created = created_ns(config)
        if any(created >= limit for limit in before) or any(created <= limit for limit in since):
            return None
        if not matches_labels(filters.get("label", ()), labels_of(config)):
            return None
        if patterns:
            references = [one for one in references if any(m(one.familiar()) or m(one.familiar_name) for m in patterns)]
            if not references:
                return None
        if dangling is not None and dangling is any(reference.tag for reference in references):
            return None
        return references

    return select_references


def created_ns(config: ImageConfig) -> int:
    """The image's creation time, in nanoseconds since the epoch; 0 without any."""
    try:
        return max(0, parse_time(config.created or ""))
    except ValueError:
        return 0


def compile_glob(pattern: str) -> Callable[[str], bool]:
    """Shell pattern where `*` and `?` stop at slashes, as Docker matches names. Raises InvalidArgument."""
    parts: list[str] = []
    at = 0
    while at < len(pattern):
        char = pattern[at]
        if char == "*":
            parts.append("[^/]*")
        elif char == "?":
            parts.append("[^/]")
        elif char == "[":
            end = pattern.find("]", at + 1)
            if end < 0:
                raise InvalidArgument("syntax error in pattern")
            inside = pattern[at + 1 : end].replace("\\", "\\\\").replace("[", "\\[")
            parts.append(f"[{inside}]")
            at = end
        else:
            parts.append(re.escape(char))
        at += 1
    try:
        # Python's own engine would try every way to divide a name among the stars.
        return regex.compile_pattern("".join(parts)).covers
    except regex.BadPattern as error:
        raise InvalidArgument("syntax error in pattern") from error
