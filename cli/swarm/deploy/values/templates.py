"""Fills the parts of a use with values, as Compose would. Pure."""

import itertools
import re
from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from api.types.values import Field, Part, Use, Value
from cli.swarm.deploy.translate.container import ESCAPED_BRACES, escape_templates
from cli.swarm.deploy.values.fields import POSITIONAL
from cli.swarm.deploy.values.stored import Key, Stored

COMBINATIONS_MAX: Final = 1000
_WORD: Final = re.compile(rb"[\w@%+=:,./-]+")


class NeedsProject(Exception):
    """Only Compose can tell what a field would be with these values."""


def fill(use: Use, stored: Stored) -> bytes | None:
    """Returns None if the service lacks the field with these values. Raises NeedsProject."""
    return _fill_with(use, [stored.find(part) for part in use.parts])


def fill_text(use: Use, stored: Stored) -> str | None:
    """As `fill`, for the fields of a spec."""
    data = fill(use, stored)
    return None if data is None else data.decode(errors="replace")


def fill_as_translation(use: Use, stored: Stored) -> bytes | None:
    """As `fill`. The translation cannot tell a value from the file's own text, and keeps the swarm's placeholders."""
    values = [stored.find(part) for part in use.parts]
    return _fill_with(use, [value and replace(value, is_template=True) for value in values])


def with_other_values(use: Use, keys: Collection[Key], stored: Stored) -> Use:
    """Returns the use with text in place of all values but these. Raises NeedsProject."""
    parts = []
    for part in use.parts:
        if part.is_value and set(keys).isdisjoint(stored.keys_of(part)):
            parts.append(Part(text=_fill_part(part, stored.find(part), use.field).decode(errors="replace")))
        else:
            parts.append(part)
    return replace(use, parts=parts)


def has_placeholder(text: str) -> bool:
    """Whether a swarm would expand it as a variable."""
    return escape_templates(text) != _escape_all(text)


def _escape_all(text: str) -> str:
    return text.replace("{{", ESCAPED_BRACES)


def _fill_with(use: Use, values: Sequence[Value | None]) -> bytes | None:
    pieces = []
    for part, value in zip(use.parts, values, strict=True):
        if part.is_optional and (value is None or value.data is None):
            return None
        pieces.append(_fill_part(part, value, use.field))
    return b"".join(pieces)


def _fill_part(part: Part, value: Value | None, field: Field) -> bytes:
    if not part.is_value:
        return part.text.encode()
    data = None if value is None else value.data
    escape = escape_templates if not data or (value is not None and value.is_template) else _escape_all
    if not data:
        fallback = part.if_unset if data is None else part.if_empty
        if fallback is None:
            raise NeedsProject
        data = fallback.encode()
    if part.is_word and not _WORD.fullmatch(data):
        raise NeedsProject
    return escape(data.decode(errors="replace")).encode() if field is Field.ENV else data


def has_form(use: Use, text: str | None, stored: Stored) -> bool:
    """Whether a field differs from its use only by values. Otherwise someone has changed the setting itself, or the
    spec is from another file, and filling the use would change more than a value."""
    if text is None:
        return use.field is Field.ENV and any(part.is_optional for part in use.parts)
    if use.field in POSITIONAL:  # a position alone does not say that the word still has the same meaning
        return has_stored_values(use, text, stored)
    literals = [""]
    for part in use.parts:
        if part.is_value:
            literals.append("")
        else:
            literals[-1] += part.text
    first, *middle, last = literals if len(literals) > 1 else [*literals, ""]
    if not text.startswith(first):
        return False
    rest = text.removeprefix(first)
    for literal in middle:
        if literal not in rest:
            return False
        rest = rest[rest.index(literal) + len(literal) :]
    return rest.endswith(last)


def has_stored_values(use: Use, text: str, stored: Stored) -> bool:
    """Whether some stored versions of its values give this text."""
    choices = []
    for part in use.parts:
        versions = [value for key in stored.keys_of(part) for value in stored.versions_of(key)]
        choices.append([*reversed(versions), None])
    for values in itertools.islice(itertools.product(*choices), COMBINATIONS_MAX):
        try:
            if _fill_with(use, values) == text.encode():
                return True
        except NeedsProject:
            continue
    return False
