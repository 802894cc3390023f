"""The API versions of a field: the field names them itself, as `name: Annotated[str, since("1.31")] = ""`.

A response has the fields of the client's version (`api.wire.versions`). So has a request, except for fields read from
every client by Docker's engine (`for_all`).
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

Version = tuple[int, int]
FIRST: Version = (1, 24)


class VersionRange(NamedTuple):
    """The versions from `since` on, up to and without `until`."""

    since: Version = FIRST
    until: Version = (99, 0)
    for_all: bool = True
    """Read from requests of any version."""
    terse: Version = (99, 0)
    """From here on a response leaves out the empty field."""

    def has(self, version: Version) -> bool:
        return self.since <= version < self.until


ALWAYS = VersionRange()


def since(version: str, *, until: str = "", gated: bool = False, terse: str = "") -> msgspec.Meta:
    """A field of this version and later ones.

    `gated`: not read from requests of an older version. `terse`: from that version on, answers leave out the empty
    field.
    """
    ends, brief = (parse(text) if text else ALWAYS.until for text in (until, terse))
    return msgspec.Meta(extra={"life": VersionRange(parse(version), ends, not gated, brief)})


def until(version: str) -> msgspec.Meta:
    """A field removed in this version, and not read any more."""
    return since("1.24", until=version, gated=True)


def life_of(extra: Mapping[str, Any] | None) -> VersionRange:
    """A field's `since` and `until`, from msgspec's metadata."""
    life: VersionRange = (extra or {}).get("life", ALWAYS)
    return life


def parse(text: str) -> Version:
    major, _, minor = text.partition(".")
    return int(major), int(minor)


HIDDEN = since("99.0", gated=True)
"""A field for the API's handlers: in no request and no response."""
TERSE = since("1.24", terse="1.25")
"""A field always present in responses of API 1.24."""
