"""The doctor's findings, and their text. Pure."""

import enum
from collections.abc import Sequence

import msgspec


class Level(enum.StrEnum):
    OK = "ok"
    WARNING = "warning"
    """Works now, but not for long, or not for all."""
    FAULT = "fault"


class Finding(msgspec.Struct, kw_only=True, frozen=True, rename="pascal"):
    """The result of a check."""

    level: Level
    about: str
    """A word, by which findings are grouped."""
    what: str
    hint: str = msgspec.field(name="Cure", default="")


def ok(about: str, what: str) -> Finding:
    return Finding(level=Level.OK, about=about, what=what)


def warning(about: str, what: str, hint: str) -> Finding:
    return Finding(level=Level.WARNING, about=about, what=what, hint=hint)


def fault(about: str, what: str, hint: str) -> Finding:
    return Finding(level=Level.FAULT, about=about, what=what, hint=hint)


def as_text(findings: Sequence[Finding]) -> str:
    """A line for each."""
    return "\n".join(
        f"{finding.level:<9}{finding.about}: {finding.what}" + (f". Hint: {finding.hint}" if finding.hint else "")
        for finding in findings
    )


def as_json(findings: Sequence[Finding]) -> str:
    return msgspec.json.format(msgspec.json.encode(findings), indent=2).decode()


def has_fault(findings: Sequence[Finding]) -> bool:
    """Whether there is a fault."""
    return any(finding.level is Level.FAULT for finding in findings)
