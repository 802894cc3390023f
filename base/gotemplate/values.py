"""Values as templates see them: what counts as true, and how they are written."""

import re
from collections.abc import Iterator, Mapping, Sequence

from base.gotemplate.errors import Failed

WIDTH_MAX = 10_000


class Record(dict[str, object]):
    """A value with fixed fields (a struct of Go), where a plain mapping has entries."""


def go_type_name(value: object) -> str:
    """Go's name for a value's type."""
    if value is None:
        return "nil"
    for known, name in ((str, "string"), (bool, "bool"), (int, "int"), (Record, "struct"), (Mapping, "map")):
        if isinstance(value, known):
            return name
    return "slice" if isinstance(value, Sequence) else "func"


def is_truthy(value: object) -> bool:
    return isinstance(value, Record) or bool(value)


def format_output(value: object) -> str:
    """A value in the output."""
    return "<no value>" if value is None else format_value(value)


def format_value(value: object) -> str:
    if isinstance(value, str):
        return value
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Record):
        return "{" + " ".join(map(format_value, value.values())) + "}"
    if isinstance(value, Mapping):
        return "map[" + " ".join(f"{format_value(key)}:{format_value(value[key])}" for key in sorted(value)) + "]"
    if isinstance(value, Sequence):
        return "[" + " ".join(map(format_value, value)) + "]"
    return str(value)


def go_print(values: Sequence[object]) -> str:
    """As Go's `print` does: a space stands between two values if neither is a text."""
    pieces: list[str] = []
    for number, value in enumerate(values):
        if number and not isinstance(value, str) and not isinstance(values[number - 1], str):
            pieces.append(" ")
        pieces.append(format_value(value))
    return "".join(pieces)


_ESCAPES = {"\a": r"\a", "\b": r"\b", "\f": r"\f", "\n": r"\n", "\r": r"\r", "\t": r"\t", "\v": r"\v"}
_ESCAPES |= {"\\": r"\\", '"': r"\""}


def go_quote(text: str) -> str:
    """In double quotes, with Go's escapes."""

    def letter(char: str) -> str:
        if char in _ESCAPES or char.isprintable():
            return _ESCAPES.get(char, char)
        number = ord(char)
        if 0xDC80 <= number <= 0xDCFF:  # a byte outside of UTF-8
            return f"\\x{number - 0xDC00:02x}"
        return f"\\x{number:02x}" if number < 0x80 else f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}"

    return '"' + "".join(map(letter, text)) + '"'


_VERB = re.compile(r"%(?P<flags>[-+# 0]*)(?P<width>\d*)(?:\.(?P<precision>\d*))?(?P<verb>.?)", re.DOTALL)


def go_printf(template: str, values: Sequence[object]) -> str:
    """As Go's `printf` does, also where values and verbs don't fit. Raises Failed for a width beyond measure."""
    waiting: Iterator[object] = iter(values)
    missing = object()

    def fill_verb(match: re.Match[str]) -> str:
        verb = match["verb"]
        if verb == "%":
            return "%"
        if not verb:
            return "%!(NOVERB)"
        if max(_parse_length(match["width"]), _parse_length(match["precision"])) > WIDTH_MAX:
            raise Failed(f"a width or precision above {WIDTH_MAX}")
        value = next(waiting, missing)
        return f"%!{verb}(MISSING)" if value is missing else _format_verb(match, verb, value)

    formatted = _VERB.sub(fill_verb, template)
    extra = ", ".join(f"{go_type_name(value)}={format_value(value)}" for value in waiting)
    return f"{formatted}%!(EXTRA {extra})" if extra else formatted


def _parse_length(digits: str | None) -> int:
    return int(digits[:9]) if digits else 0


def _format_verb(match: re.Match[str], verb: str, value: object) -> str:
    flags, precision = match["flags"], match["precision"]
    text = _format_unpadded(verb, value, flags)
    if text is None:
        inside = "<nil>" if value is None else f"{go_type_name(value)}={format_value(value)}"
        return f"%!{verb}({inside})"
    number = isinstance(value, int) and not isinstance(value, bool)
    if precision is not None and isinstance(value, str) and verb in "sv":
        text = text[: _parse_length(precision)]
    if precision is not None and number and verb in "dxXob":
        text = ("-" if text.startswith("-") else "") + text.lstrip("-").zfill(_parse_length(precision))
    if number and verb in "dv" and not text.startswith("-"):
        text = ("+" if "+" in flags else " " if " " in flags else "") + text
    width = _parse_length(match["width"])
    if "-" in flags:
        return text.ljust(width)
    if "0" in flags and (number or isinstance(value, str)) and precision is None:
        return text.zfill(width) if number else text.rjust(width, "0")
    return text.rjust(width)


def _format_unpadded(verb: str, value: object, flags: str) -> str | None:
    """None: the verb is not for such a value."""
    if verb == "v":
        return go_quote(value) if isinstance(value, str) and "#" in flags else format_value(value)
    if isinstance(value, bool):
        return format_value(value) if verb == "t" else None
    if isinstance(value, int):
        if verb == "c":
            return chr(value) if 0 <= value < 0xD800 else "\N{REPLACEMENT CHARACTER}"
        return f"{value:{'#' if '#' in flags else ''}{verb}}" if verb in ("d", "x", "X", "o", "b") else None
    if isinstance(value, str):
        if verb in ("x", "X"):
            digits = value.encode(errors="surrogateescape").hex()
            return digits if verb == "x" else digits.upper()
        return value if verb == "s" else go_quote(value) if verb == "q" else None
    if value is None:
        return None
    if isinstance(value, Sequence):
        inner = [_format_unpadded(verb, element, flags) for element in value]
        return None if None in inner else "[" + " ".join(element or "" for element in inner) + "]"
    return format_value(value) if verb == "s" else None
