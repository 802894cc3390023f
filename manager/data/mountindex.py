"""Finds recorded mounts by their path or their place. A service may have thousands, so no search reads all. Pure."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from api.types.datarecords import RecordedMount
from manager.data.places import name_for_slot


@dataclass
class _Directory:
    """One in the container."""

    mount: RecordedMount | None = None
    first_below: RecordedMount | None = None
    children: dict[str, _Directory] = field(default_factory=dict)


class MountIndex:
    """Where several mounts match, the first one counts."""

    def __init__(self, mounts: Iterable[RecordedMount]) -> None:
        self._root = _Directory()
        self._by_target: dict[str, RecordedMount] = {}
        self._by_place: dict[str, RecordedMount] = {}
        self._by_left_place: dict[str, RecordedMount] = {}
        for mount in mounts:
            self._add(mount)

    def _add(self, mount: RecordedMount) -> None:
        self._by_target.setdefault(mount.target, mount)
        self._by_place.setdefault(name_for_slot(mount.place, 1), mount)
        for place in mount.left:
            self._by_left_place.setdefault(place, mount)
        directory = self._root
        for name in _split_path(mount.target):
            directory.first_below = directory.first_below or mount
            directory = directory.children.setdefault(name, _Directory())
        directory.mount = directory.mount or mount

    def at(self, target: str) -> RecordedMount | None:
        return self._by_target.get(target)

    def with_place(self, place: str) -> RecordedMount | None:
        """A name may get or lose its template while the first replica keeps its data."""
        return self._by_place.get(name_for_slot(place, 1))

    def having_left(self, place: str) -> RecordedMount | None:
        return self._by_left_place.get(place)

    def find_above(self, target: str) -> RecordedMount | None:
        """Return the nearest mount whose directory contains this path."""
        return self._descend(target)[0]

    def find_overlapping(self, target: str) -> RecordedMount | None:
        """Return the mount at this path, or else one above it, or else one below it."""
        above, directory = self._descend(target)
        if directory is None:
            return above
        return directory.mount or above or directory.first_below

    def _descend(self, target: str) -> tuple[RecordedMount | None, _Directory | None]:
        """Return the nearest mount above the path, and the path's directory if any mount is at it or below it."""
        above = None
        directory = self._root
        for name in _split_path(target):
            above = directory.mount or above
            if name not in directory.children:
                return above, None
            directory = directory.children[name]
        return above, directory


def _split_path(path: str) -> list[str]:
    return [name for name in path.split("/") if name]
