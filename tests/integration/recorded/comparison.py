"""Where answers differ from the recorded ones. Pure."""

import re
from collections.abc import Iterator, Mapping

from tests.integration.recorded.answers import Lines

_ID = re.compile(r"(?<=id )\d+(?=>)")


class Ids:
    """Which recorded id is which of today's: settled where they first meet, and the same ever after.

    So one id more or less is one difference, though all later ones have other numbers.
    """

    def __init__(self) -> None:
        self._today: dict[str, str] = {}
        self._recorded: dict[str, str] = {}

    def same(self, recorded: str | None, now: str | None) -> bool:
        if recorded is None or now is None or _ID.sub("", recorded) != _ID.sub("", now):
            return False
        pairs = list(zip(_ID.findall(recorded), _ID.findall(now), strict=True))
        return all(self._today.setdefault(a, b) == b and self._recorded.setdefault(b, a) == a for a, b in pairs)


def differences(recorded: Mapping[str, Lines], now: Mapping[str, Lines]) -> Iterator[str]:
    """A line for each value that is not the recorded one."""
    ids = Ids()
    for title, told in now.items():
        wanted = recorded[title]
        for path in dict.fromkeys([*wanted, *told]):
            if not ids.same(wanted.get(path), told.get(path)):
                yield f"{title}\n    {path}: {wanted.get(path)} became {told.get(path)}"
