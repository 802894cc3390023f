"""The references to variables in a Compose file, each with the key that it stands in. Pure."""

import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec

Place = tuple[str, ...]
"""The keys that lead to a text, without the service's name and without list positions: `("services", "ports")`."""

_START: Final = re.compile(r"\$(?:\$|(?P<plain>[A-Za-z_]\w*)|\{(?P<name>[A-Za-z_]\w*)(?P<operator>:?[-+?])?)", re.ASCII)
_PAIRS: Final = {
    ("services", "environment"),
    ("services", "labels"),
    ("services", "deploy", "labels"),
    ("services", "build", "args"),
}
"""Compose takes each as a mapping, or as a list of `NAME=VALUE`."""
_PASSED_ON: Final = {("services", "environment"), ("services", "build", "args")}
NAME: Final = "(name)"
"""Ends the place of a reference that makes up the name of such a pair."""


class Reference(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    place: Place
    service: str = ""
    entry: str = ""
    """In a variable or label: its name."""
    before: str = ""
    after: str = ""
    """The text around the reference."""
    operator: str = ""
    """As `:-` in `${NAME:-default}`."""
    default: str = ""
    is_passed_on: bool = False
    """The file has only the name, as in `environment: [NAME]`."""
    is_conditional: bool = False
    """It decides on other text, as `${DEBUG:+--verbose}` does, or is part of another variable's default."""
    is_in_list: bool = False


def find_in_document(document: Any) -> Iterator[Reference]:
    """`document`: a Compose file before interpolation. An extension counts where a service uses it."""
    if not isinstance(document, dict):
        return
    for key, section in merged(document).items():
        if key.startswith("x-"):
            continue
        if key not in ("services", "secrets", "configs", "volumes", "networks") or not isinstance(section, dict):
            yield from _find_in(section, (key,), "")
            continue
        for name, entry in merged(section).items():
            yield from _find_in(entry, (key,), name if key == "services" else "")
            variable = merged(entry).get("environment") if key in ("secrets", "configs") else None
            if isinstance(variable, str) and "$" not in variable:
                yield Reference(name=variable, place=(key, "content"), operator=":?")


def merged(node: Any) -> dict[str, Any]:
    """Returns a mapping with the keys that YAML's `<<` adds; an empty one for anything else."""
    if not isinstance(node, dict):
        return {}
    others = node.get("<<", [])
    result: dict[str, Any] = {}
    for other in reversed(others if isinstance(others, list) else [others]):
        result |= merged(other)
    return result | {key: value for key, value in node.items() if key != "<<" and isinstance(key, str)}


def _find_in(node: Any, place: Place, service: str, *, is_in_list: bool = False) -> Iterator[Reference]:
    if place in _PAIRS and isinstance(node, dict | list):
        yield from _find_in_pairs(node, place, service)
    elif isinstance(node, dict):
        for key, value in merged(node).items():
            if not key.startswith("x-"):
                yield from _find_in(value, (*place, key), service)
    elif isinstance(node, list):
        for element in node:
            yield from _find_in(element, place, service, is_in_list=True)
    elif isinstance(node, str):
        yield from find_in_text(node, Reference(name="", place=place, service=service, is_in_list=is_in_list))


def _find_in_pairs(node: dict[str, Any] | list[Any], place: Place, service: str) -> Iterator[Reference]:
    pairs: list[tuple[str, Any]] = list(merged(node).items())
    elements = node if isinstance(node, list) else []
    for element in elements:
        name, has_value, value = str(element).partition("=")
        is_computed = "$" in name  # the = may be that of a default
        pairs.append((str(element), "") if is_computed else (name, value if has_value else None))
    for name, value in pairs:
        context = Reference(name="", place=place, service=service, entry=name)
        if "$" in name:
            yield from find_in_text(name, msgspec.structs.replace(context, place=(*place, NAME)))
        if value is None and place in _PASSED_ON:
            yield msgspec.structs.replace(context, name=name, is_passed_on=True)
        elif isinstance(value, str):
            yield from find_in_text(value, context)


def find_in_text(text: str, context: Reference) -> Iterator[Reference]:
    """`context`: has the fields that say where the text stands."""
    nested_until = 0
    for match in _START.finditer(text):
        name, operator = match["plain"] or match["name"], match["operator"] or ""
        if not name:  # an escaped dollar sign
            continue
        end = _find_closing_brace(text, match.end()) if match["name"] else match.end()
        default = text[match.end() : end]
        has_variable = "$" in default.replace("$$", "")
        is_conditional = match.start() < nested_until or operator.endswith("+") or has_variable
        nested_until = max(nested_until, end)
        yield msgspec.structs.replace(
            context,
            name=name,
            before=text[: match.start()],
            after=text[end:],
            operator=operator,
            default=default.replace("$$", "$"),
            is_conditional=is_conditional,
        )


def _find_closing_brace(text: str, start: int) -> int:
    depth = 1
    for position in range(start, len(text)):
        if text[position] == "{":
            depth += 1
        elif text[position] == "}":
            depth -= 1
        if depth == 0:
            return position
    return len(text)
