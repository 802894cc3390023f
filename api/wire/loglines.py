"""A line of a log in the client's form: with time and details in front on request, or as a JSON object."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import quote_plus

import msgspec

from base.clock import rfc3339nano, timestamp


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
