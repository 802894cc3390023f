"""The kinds of a plan's warnings. Also keeps them few, so that a rare one is seen: merges those with one text, and
recognizes repeated ones. Pure."""

import hashlib
from collections.abc import Iterable
from typing import Final

SUBJECTS_MAX: Final = 5


class Loss(str):
    """A warning of a loss or a leak. It needs confirmation, except in an automatic rollback (`questions.py`)."""

    __slots__ = ()


class Removal(Loss):
    """A loss that a later commit of the Compose files confirms too."""

    __slots__ = ()


def group_notes(notes: Iterable[str]) -> list[str]:
    """Each note is `SUBJECT: TEXT`. The most frequent text comes first, and the rare ones are next to the plan."""
    subjects: dict[str, dict[str, None]] = {}
    for note in filter(None, notes):
        subject, _, text = note.partition(": ")
        subjects.setdefault(text or note, {})[subject if text else ""] = None
    return [_format_line(list(names), text) for text, names in sorted(subjects.items(), key=lambda pair: -len(pair[1]))]


def digest_note(note: str) -> str:
    return hashlib.sha256(note.encode(errors="replace")).hexdigest()[:16]


def _format_line(names: list[str], text: str) -> str:
    more = f" and {len(names) - SUBJECTS_MAX} more" if len(names) > SUBJECTS_MAX else ""
    return f"{', '.join(names[:SUBJECTS_MAX])}{more}: {text}".removeprefix(": ")
