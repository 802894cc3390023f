"""Time as an argument, and the RFC 3339 forms of the API.

Code without I/O takes `now` arguments (nanoseconds since the epoch, UTC); shells take a `Clock`.
"""

import math
import re
import time
from calendar import timegm
from typing import Protocol

NS = 1_000_000_000
ZERO_TIME = "0001-01-01T00:00:00Z"
"""Docker's text for an unset time."""

_RFC3339 = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)(?:[Tt ](\d\d):(\d\d)(?::(\d\d)(?:\.(\d{1,9})\d*)?)?)?([Zz]|[+-]\d\d:\d\d)?"
)
_UNITS_NS = {"ns": 1, "us": 1_000, "µs": 1_000, "μs": 1_000, "ms": 1_000_000, "s": 1_000_000_000,
             "m": 60_000_000_000, "h": 3_600_000_000_000}  # fmt: skip
_PART = re.compile(r"(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|μs|ms|s|m|h)")
_DURATION = re.compile(f"(?:{_PART.pattern})+")


class Clock(Protocol):
    """Where shells read the time."""

    def now_ns(self) -> int:
        """Wall-clock nanoseconds since the epoch."""
        ...

    def monotonic(self) -> float:
        """Seconds; never goes back."""
        ...


class SystemClock:
    """The machine's own clocks."""

    def now_ns(self) -> int:
        return time.time_ns()

    def monotonic(self) -> float:
        return time.monotonic()


def rfc3339nano(ns: int) -> str:
    """Nanoseconds since the epoch as Go's RFC3339Nano in UTC; 0 is the zero time."""
    if ns == 0:
        return ZERO_TIME
    seconds, fraction = divmod(ns, NS)
    text = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
    if fraction:
        text += f".{fraction:09d}".rstrip("0")
    return text + "Z"


def timestamp(ns: int) -> str:
    """In the form of log lines: always nine digits behind the point."""
    seconds, fraction = divmod(ns, NS)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(seconds))}.{fraction:09d}Z"


def parse_time(text: str) -> int:
    """A client's time (RFC 3339, or seconds with an optional fraction) in nanoseconds.

    Raises:
        ValueError: the text is neither.
    """
    if re.fullmatch(r"-?\d+(\.\d*)?", text):
        whole, _, fraction = text.partition(".")
        return int(whole) * NS + int((fraction + "000000000")[:9])
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise ValueError(f"not a timestamp: {text!r}")
    year, month, day, hour, minute, second = (int(part or 0) for part in match.groups()[:6])
    seconds = timegm((year, month, day, hour, minute, second, 0, 0, 0))
    zone = match.group(8)
    if zone and zone not in "Zz":
        offset = int(zone[1:3]) * 3600 + int(zone[4:6]) * 60
        seconds -= offset if zone[0] == "+" else -offset
    fraction = match.group(7) or ""
    return seconds * NS + int((fraction + "000000000")[:9])


def parse_duration(text: str) -> int:
    """`1m30s` in nanoseconds. Raises ValueError with Go's words."""
    if text in ("0", "+0", "-0"):
        return 0
    body = text.lstrip("+-")
    # The whole text is checked first, because a search for parts would begin again at each digit of a wrong one.
    if not _DURATION.fullmatch(body):
        raise ValueError(f'time: invalid duration "{text}"')
    total = sum(float(number) * _UNITS_NS[unit] for number, unit in _PART.findall(body))
    if math.isinf(total):
        raise ValueError(f'time: invalid duration "{text}"')
    value = round(total)
    return -value if text.startswith("-") else value


def parse_moment(text: str, now_ns: int) -> int:
    """A time, or a duration before now (`24h`), in nanoseconds. Raises ValueError for any other text. A number is a
    time, 0 as well."""
    if text == "0":
        return 0
    try:
        return now_ns - parse_duration(text)
    except ValueError:
        return parse_time(text)
