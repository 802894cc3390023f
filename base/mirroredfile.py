"""Mirrored files: small files that a node cannot do without. Each is kept twice: the mirror copy serves when the first
is lost or damaged.

The mirror copy is written after the first, with the same mode. A crash in between leaves an older mirror copy, so the
first copy counts whenever it is usable.
"""

import logging
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from base.atomicfile import write_durably

log = logging.getLogger(__name__)


class MirroredFile(NamedTuple):
    """The paths of the two copies."""

    first: Path
    second: Path

    @classmethod
    def beside(cls, directory: Path, name: str) -> MirroredFile:
        """The mirror copy lies in a directory of its own beside the first copy's directory, which may be lost as a
        whole."""
        return cls(directory / name, directory.with_name(f"{directory.name}.copy") / name)

    @property
    def there(self) -> bool:
        return self.first.exists() or self.second.exists()

    def contents(self) -> Iterator[bytes]:
        """The contents of the existing copies, the first copy's first."""
        for path in self:
            content = _read_if_present(path)
            if content is not None:
                yield content

    def write(self, content: bytes, mode: int = 0o600) -> None:
        """Durable on return."""
        for path in self:
            write_durably(path, content, mode)

    def repair(self, content: bytes, mode: int = 0o600, *, keep: bool = True) -> None:
        """Give both copies the good content. A bad first copy is set aside, unless it is a secret (`keep=False`), which
        must not lie about. A full disk is no obstacle: a good copy exists."""
        try:
            self._repair_copies(content, mode, keep=keep)
        except OSError as error:
            log.warning("failed to write mirror copy file=%s reason=%s", self.first, error)

    def _repair_copies(self, content: bytes, mode: int, *, keep: bool) -> None:
        before = _read_if_present(self.first)
        if before != content:
            aside = set_aside(self.first).name if keep and before else "nothing"
            write_durably(self.first, content, mode)
            log.warning("restored a lost or damaged file from its mirror copy file=%s kept=%s", self.first, aside)
        if _read_if_present(self.second) != content:
            write_durably(self.second, content, mode)

    def remove(self) -> None:
        for path in self:
            path.unlink(missing_ok=True)


def set_aside(path: Path, why: str = "damaged") -> Path:
    """Rename an unusable file, with the reason in its new name; returns the new path."""
    aside = aside_name(path, why)
    path.rename(aside)
    return aside


def aside_name(path: Path, why: str) -> Path:
    """`state.json.damaged-20260102T030405Z`; with a number behind a taken name."""
    name = f"{path.name}.{why}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    aside, number = path.with_name(name), 1
    while aside.exists():
        number += 1
        aside = path.with_name(f"{name}.{number}")
    return aside


def _read_if_present(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError, NotADirectoryError:
        return None
