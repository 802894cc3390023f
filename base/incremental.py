"""Values that are derived from many objects, and updated object by object. Pure."""

from collections.abc import Hashable, Mapping
from itertools import compress
from operator import is_not


class Merged[K: Hashable, V]:
    """The union of one mapping per owner. While several owners have a key, the last one to add it decides."""

    def __init__(self) -> None:
        self.values: dict[K, V] = {}
        self._parts: dict[str, Mapping[K, V]] = {}
        self._owners: dict[K, list[str]] = {}
        self._changed: set[K] = set()

    def put(self, owner: str, part: Mapping[K, V]) -> None:
        """Replace an owner's mapping."""
        before = self._parts.pop(owner, {})
        if part:
            self._parts[owner] = part
        for key in before.keys() - part.keys():
            self._owners[key].remove(owner)
            self._recompute_value(key)
        for key, value in part.items():
            if key not in before:
                self._owners.setdefault(key, []).append(owner)
            if key not in before or before[key] != value:
                self._recompute_value(key)

    def _recompute_value(self, key: K) -> None:
        self._changed.add(key)
        if owners := self._owners[key]:
            self.values[key] = self._parts[owners[-1]][key]
        else:
            del self._owners[key], self.values[key]

    def take_changed(self) -> set[K]:
        """The keys that were added, changed or removed since the last call."""
        changed, self._changed = self._changed, set()
        return changed


def find_replaced_keys[V](before: Mapping[str, V], now: Mapping[str, V]) -> list[str]:
    """The keys of `now` that `before` lacks, or has with another object. Runs no Python code for each key."""
    return list(compress(now, map(is_not, now.values(), map(before.get, now), strict=True)))


class Seen[V]:
    """Finds the changes in a mapping of immutable objects, by identity."""

    def __init__(self) -> None:
        self._objects: dict[str, V] = {}

    def changes(self, now: Mapping[str, V]) -> dict[str, V | None]:
        """The new and changed objects since the last call; None for a removed one."""
        seen = self._objects
        if now == seen:
            return {}
        changed = {key: now[key] for key in find_replaced_keys(seen, now)}
        seen.update(changed)
        gone: dict[str, V | None] = dict.fromkeys(seen.keys() - now.keys() if len(seen) > len(now) else ())
        for key in gone:
            del seen[key]
        return gone | changed
