"""Times as users type and read them."""

import re
from datetime import datetime

from api.errors import InvalidArgument
from base.clock import NS, parse_moment, parse_time


def since_of(text: str | None, now: int, flag: str = "--since") -> int:
    """A time without a zone is local, as for docker. Raises InvalidArgument."""
    try:
        if text and re.match(r"\d{4}-", text):
            return max(int(datetime.fromisoformat(text).timestamp() * 1e6) * 1000, 0)
        hours = re.sub(r"^(\d+)d$", lambda match: f"{int(match[1]) * 24}h", text or "0")
        return max(parse_moment(hours, now), 0)
    except ValueError, OverflowError:
        raise InvalidArgument(
            f"invalid {flag} {text}: use a duration such as 90m, or a time such as 2026-01-31T14:00:00Z"
        ) from None


def format_age(time: str, now: int) -> str:
    seconds = max(-(-(now - parse_time(time)) // NS), 0)
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"
