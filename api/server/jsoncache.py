"""The JSON of a list's items, kept until an item changes: clients ask for the same lists all the time."""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

import msgspec

from api.types.since import Version
from api.wire import versions

SPARE = 256
"""Items that are kept beyond twice the last list."""


class Item(Protocol):
    """A struct that its backend replaces and never changes."""

    @property
    def id(self) -> str: ...


class Encoded:
    """Items as they were last written, by id and version."""

    def __init__(self, adapt: Callable[[Any, Version | None], Item] = lambda item, _: item) -> None:
        """`adapt`: what a version changes besides leaving out fields."""
        self._adapt = adapt
        self._known: dict[tuple[str, Version | None], tuple[Item, msgspec.Raw]] = {}

    def encode_each(self, items: Sequence[Item], version: Version | None) -> list[msgspec.Raw]:
        """The items in the shape of a version."""
        if len(self._known) > 2 * len(items) + SPARE:  # most are gone, or of other versions
            self._known.clear()
        encoded = []
        for item in items:
            key = item.id, version
            known = self._known.get(key)
            if known is None or known[0] is not item:
                known = self._known[key] = item, _encode_item(self._adapt(item, version), version)
            encoded.append(known[1])
        return encoded


def _encode_item(item: Item, version: Version | None) -> msgspec.Raw:
    return msgspec.Raw(msgspec.json.encode(versions.turned_down(item, version)))
