"""The functions that every template has. They raise Failed."""

import operator
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final
from urllib.parse import quote_plus

from base.gotemplate.errors import Failed
from base.gotemplate.values import Record, format_value, go_print, go_printf, go_type_name, is_truthy

type Function = Callable[..., object]


def _same(first: object, *others: object) -> bool:
    """`eq`: whether the first value equals any of the others."""
    if not others:
        raise Failed("eq needs two values")
    for other in others:
        if isinstance(first, Mapping | list) or isinstance(other, Mapping | list):
            raise Failed("only strings, numbers and booleans can be compared")
        if first is not None and other is not None and go_type_name(first) != go_type_name(other):
            raise Failed("incompatible types for comparison")
    return first in others


def _ordered(compare: Callable[[Any, Any], bool]) -> Function:
    def function(first: object, second: object) -> bool:
        if go_type_name(first) not in ("string", "int") or go_type_name(first) != go_type_name(second):
            raise Failed("only two strings or two numbers can be ordered")
        return compare(first, second)

    return function


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _len(value: object) -> int:
    if isinstance(value, str):
        return len(_bytes(value))
    if isinstance(value, Sequence | Mapping) and not isinstance(value, Record):
        return len(value)
    raise Failed("only strings, lists and maps have a length")


def _index(value: object, *keys: object) -> object:
    for key in keys:
        if isinstance(value, Mapping) and not isinstance(value, Record):
            if not isinstance(key, str):
                raise Failed("map keys must be strings")
            value = value.get(key, "")
        elif isinstance(value, Sequence) and isinstance(key, int):
            entries: Sequence[object] = _bytes(value) if isinstance(value, str) else value
            if not 0 <= key < len(entries):
                raise Failed("index out of range")
            value = entries[key]
        else:
            raise Failed("cannot index this value with this key")
    return value


def _slice(value: object, *digits: object) -> object:
    if not isinstance(value, Sequence) or len(digits) > 2:
        raise Failed("slice needs a string or a list, and up to two numbers")
    entries = _bytes(value) if isinstance(value, str) else value
    bounds: list[object] = [*digits, *(0, len(entries))[len(digits) :]]
    begin, end = bounds
    if not isinstance(begin, int) or not isinstance(end, int) or not 0 <= begin <= end <= len(entries):
        raise Failed("index out of range")
    part = entries[begin:end]
    return part.decode(errors="surrogateescape") if isinstance(part, bytes) else part


_HTML = {'"': "&#34;", "'": "&#39;", "&": "&amp;", "<": "&lt;", ">": "&gt;", "\0": "\N{REPLACEMENT CHARACTER}"}
_JS = {"\\": r"\\", "'": r"\'", '"': r"\""} | {
    char: f"\\u{ord(char):04X}" for char in "<>&=" + bytes(range(32)).decode()
}


def _escaped(table: Mapping[str, str]) -> Function:
    letters = re.compile("[" + "".join(map(re.escape, table)) + "]")
    return lambda *values: letters.sub(lambda match: table[match[0]], go_print(values))


def _printf(template: object, *values: object) -> str:
    if not isinstance(template, str):
        raise Failed("printf needs a format string")
    return go_printf(template, values)


BUILTIN: Final[Mapping[str, Function]] = {
    "eq": _same,
    "ne": lambda first, second: not _same(first, second),
    "lt": _ordered(operator.lt),
    "le": _ordered(operator.le),
    "gt": _ordered(operator.gt),
    "ge": _ordered(operator.ge),
    "not": lambda value: not is_truthy(value),
    "len": _len,
    "index": _index,
    "slice": _slice,
    "print": lambda *values: go_print(values),
    "println": lambda *values: " ".join(map(format_value, values)) + "\n",
    "printf": _printf,
    "html": _escaped(_HTML),
    "js": _escaped(_JS),
    "urlquery": lambda *values: quote_plus(_bytes(go_print(values))),
}
"""Beside `and` and `or`, which leave arguments unread (run.py)."""
