"""News of changes in directories (inotify), with a single descriptor for all watched directories.

The descriptor is open only while a directory is watched. If the kernel has no more descriptors
(`fs.inotify.max_user_instances`), `watch` says so, and its user looks again and again instead.
"""

import asyncio
import contextlib
import os
import struct
from collections.abc import Iterator
from pathlib import Path

import msgspec

from base.libc import check, libc

_MODIFY, _MOVED_TO, _CREATE, _DELETE = 0x002, 0x080, 0x100, 0x200
_EVENT = struct.Struct("iIII")
READ_BYTES = 64 * 1024


def watch_removals(directory: Path) -> int:
    """A descriptor that is readable when a file of the directory has been removed. Raises OSError."""
    descriptor = check(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
    try:
        check(libc.inotify_add_watch(descriptor, os.fsencode(directory), _DELETE))
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def removed_names(descriptor: int) -> list[str]:
    """For a descriptor of `watch_removals`: the files removed since the last call."""
    return [name for _, name in _read_events(descriptor) if name]


def _read_events(descriptor: int) -> Iterator[tuple[int, str]]:
    """(number of the watch, file name)"""
    try:
        data = os.read(descriptor, READ_BYTES)
    except BlockingIOError:
        return
    at = 0
    while at + _EVENT.size <= len(data):
        number, _, _, length = _EVENT.unpack_from(data, at)
        at += _EVENT.size + length
        yield number, os.fsdecode(data[at - length : at].rstrip(b"\0"))


class _Watch(msgspec.Struct):
    number: int
    readers: set[asyncio.Event] = msgspec.field(default_factory=set)


class Directories:
    """All watched directories of an event loop."""

    def __init__(self) -> None:
        self._fd = -1
        self._watches: dict[Path, _Watch] = {}

    @contextlib.contextmanager
    def watch(self, directory: Path) -> Iterator[asyncio.Event | None]:
        """An event, set whenever a file of the directory is written, made or moved there; None if the kernel can't
        tell. A waiter clears the event first and then looks."""
        event = asyncio.Event()
        try:
            self._add_watch(directory, event)
        except OSError:
            yield None
            return
        try:
            yield event
        finally:
            self._remove(directory, event)

    def count_watched(self) -> int:
        """How many directories, for leak checks."""
        return len(self._watches)

    def _add_watch(self, directory: Path, event: asyncio.Event) -> None:
        if self._fd < 0:
            self._fd = check(libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
            asyncio.get_running_loop().add_reader(self._fd, self._on_change)
        if directory not in self._watches:
            try:
                mask = _MODIFY | _MOVED_TO | _CREATE
                number = check(libc.inotify_add_watch(self._fd, os.fsencode(directory), mask))
            except OSError:
                self._close_if_unused()
                raise
            self._watches[directory] = _Watch(number)
        self._watches[directory].readers.add(event)

    def _remove(self, directory: Path, event: asyncio.Event) -> None:
        watch = self._watches[directory]
        watch.readers.discard(event)
        if not watch.readers:
            del self._watches[directory]
            libc.inotify_rm_watch(self._fd, watch.number)  # fails when the directory is gone: so is the watch
            self._close_if_unused()

    def _close_if_unused(self) -> None:
        if not self._watches and self._fd >= 0:
            asyncio.get_running_loop().remove_reader(self._fd)
            os.close(self._fd)
            self._fd = -1

    def _on_change(self) -> None:
        numbers = {number for number, _ in _read_events(self._fd)}
        for watch in self._watches.values():
            if watch.number in numbers or -1 in numbers:  # -1: the queue was full, and some events were dropped
                for event in watch.readers:
                    event.set()
