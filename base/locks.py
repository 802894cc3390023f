"""A lock for each key: work on the same key is done in turn, and different keys do not wait for each other."""

import asyncio
from weakref import WeakValueDictionary


class KeyedLocks:
    """A lock lives as long as somebody holds or awaits it."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def of(self, key: str) -> asyncio.Lock:
        """Use the lock at once, as `async with locks.of(key):`."""
        return self._locks.setdefault(key, asyncio.Lock())
