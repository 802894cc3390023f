"""Formats values like Go's `%q` and durations, for the history of images. Pure."""

import json
from collections.abc import Iterable

_RUNES = {7: "\\a", 8: "\\b", 9: "\\t", 10: "\\n", 11: "\\v", 12: "\\f", 13: "\\r", 39: "\\'", 92: "\\\\"}


def go_quote(text: str) -> str:
    """`"text"`."""
    return json.dumps(text, ensure_ascii=False)


def quoted_list(words: Iterable[str]) -> str:
    """`["a" "b"]`."""
    return f"[{' '.join(go_quote(word) for word in words)}]"


def plain_list(words: Iterable[str]) -> str:
    """`[a b]`."""
    return f"[{' '.join(words)}]"


def format_rune(number: int) -> str:
    """A small number as a quoted character: 2 is `'\\x02'`."""
    if number in _RUNES:
        return f"'{_RUNES[number]}'"
    return f"'{chr(number)}'" if 32 <= number < 127 else f"'\\x{number:02x}'"


def format_duration(ns: int) -> str:
    """Nanoseconds as `1m30s`."""
    if ns == 0:
        return "0s"
    for unit, size in (("ns", 1_000), ("µs", 1_000_000), ("ms", 1_000_000_000)):
        if abs(ns) < size:
            return f"{ns * 1000 / size:.9f}".rstrip("0").rstrip(".") + unit
    seconds, rest = divmod(ns, 60_000_000_000)
    text = f"{rest / 1_000_000_000:.9f}".rstrip("0").rstrip(".") + "s"
    hours, minutes = divmod(seconds, 60)
    return f"{hours}h{minutes}m{text}" if hours else f"{minutes}m{text}" if minutes else text
