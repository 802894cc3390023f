"""The numeric owner of a new volume. Pure."""

import re
from typing import Final

ID_MAX: Final = 2**31 - 1
_OWNER: Final = re.compile(r"([0-9]{1,10})(?::([0-9]{1,10}))?")


def parse_owner(text: str) -> tuple[int, int] | None:
    """Returns the IDs of `UID` or `UID:GID`. None for a name, which only an image can resolve."""
    match = _OWNER.fullmatch(text)
    if match is None:
        return None
    owner = int(match[1]), int(match[2] or 0)
    return owner if max(owner) <= ID_MAX else None
