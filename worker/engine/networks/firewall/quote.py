"""Quotes names and addresses for firewall rules. Pure.

Every text from outside goes through here on its way to nftables, so it can be nothing but a name or an address there.
"""

import re

from api.errors import InvalidArgument

LINK_NAME_MAX = 15
_NEVER = frozenset(b'/: \xa0%*"\\')
r"""Bytes that the kernel rejects or that have a special meaning.

`\xa0` is a space in Latin-1, and part of some letters in UTF-8. The kernel replaces `%d` by a number, and a star
matches any ending in nftables.
"""
_TAKEN = (".", "..", "all", "default")
_ADDRESS = re.compile(r"[0-9A-Fa-f:.]{2,45}(/[0-9]{1,3})?")


def check_link_name(what: str, name: str) -> None:
    """Check the name of a new link. Raises InvalidArgument, whose message begins with `what`."""
    letters = name.encode(errors="replace")
    if not 0 < len(letters) <= LINK_NAME_MAX:
        raise InvalidArgument(f"{what} {name!r}: it has 1 to {LINK_NAME_MAX} bytes")
    if not name.isprintable() or _NEVER & set(letters):
        raise InvalidArgument(f"{what} {name!r}: no space, slash, colon, quote, backslash, %, * or control character")
    if name in _TAKEN:
        raise InvalidArgument(f"{what} {name!r}: the kernel has another use for that name")


def link(name: str) -> str:
    """A link's name for a rule that matches only this link. Raises InvalidArgument for an impossible name."""
    if '"' in name or "\n" in name or not name:
        raise InvalidArgument(f"link name {name!r} can't be part of a rule")
    return f'"{name[:-1]}\\*"' if name.endswith("*") else f'"{name}"'


def address(text: str) -> str:
    """An address or a subnet in a rule. Raises InvalidArgument for any other text."""
    if not _ADDRESS.fullmatch(text):
        raise InvalidArgument(f"{text!r} is not an address")
    return text
