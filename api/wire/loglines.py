"""A line of a log in the client's form: with time and details in front on request, or as a JSON object."""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote_plus

import msgspec

from base.clock import rfc3339nano, timestamp

_CONTROL: Final = re.compile(
    r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]*[0-~])|[\x00-\x08\x0a-\x1f\x7f-\x9f]"
)


def visible_text(line: str) -> str:
    """The line without escape sequences and control characters: what a reader sees, and so what a search matches.
    A space separates the parts that carriage returns overwrite in a terminal, so that a search finds each of them.
    The web UI's `logtext.js` has the same rule."""
    if line.isprintable():
        return line
    return " ".join(filter(None, (_CONTROL.sub("", part) for part in line.split("\r"))))


def details_of(attributes: Mapping[str, str]) -> bytes:
    """`name=value,...`, by name."""
    return ",".join(f"{quote_plus(name)}={quote_plus(value)}" for name, value in sorted(attributes.items())).encode()


def format_line(data: bytes, time_ns: int, *, timestamps: bool, details: bytes | None) -> bytes:
    """`details`: None unless requested; a line without any details still has the space behind them."""
    if details is not None:
        data = details + b" " + data
    return timestamp(time_ns).encode() + b" " + data if timestamps else data


def as_json(text: str, stream: str, time_ns: int, attributes: Mapping[str, str]) -> bytes:
    """The object and a newline. A part of a long line has no newline in its text."""
    line: dict[str, object] = {"Line": text, "Source": stream, "Timestamp": rfc3339nano(time_ns)}
    if attributes:
        line["Attrs"] = [{"Key": name, "Value": value} for name, value in sorted(attributes.items())]
    return msgspec.json.encode(line) + b"\n"
