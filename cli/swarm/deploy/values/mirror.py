"""Gives Compose other env files than those on the disk, without writing to the project.

Compose has no option for that, and fails without a service's env file. So it reads a temporary tree that has the same
paths. Only the directories above a replaced file are real there, and every other entry is a link to the original.
"""

import contextlib
import os
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO, Final

_IN_MEMORY: Final = Path("/dev/shm")


class Mirror:
    def __init__(self, directory: Path, closing: contextlib.ExitStack) -> None:
        self._directory = directory
        self._closing = closing
        self.root = directory / "root"
        self.descriptors: list[int] = []
        """Compose must inherit them."""

    def path_of(self, original: str | Path) -> Path:
        return self.root / Path(original).relative_to("/")

    def add_private_file(self, content: bytes) -> Path:
        """Returns a path at which Compose can read this. On Linux the file has no name, so that it is gone even if the
        client is killed, and it is in memory if possible."""
        file: IO[bytes]
        if os.path.isdir("/proc/self/fd"):
            directory = _IN_MEMORY if os.access(_IN_MEMORY, os.W_OK) else self._directory
            file = self._closing.enter_context(tempfile.TemporaryFile(dir=directory))  # noqa: SIM115
            self.descriptors.append(file.fileno())
            path = Path(f"/proc/self/fd/{file.fileno()}")
        else:
            file = self._closing.enter_context(tempfile.NamedTemporaryFile(dir=self._directory))  # noqa: SIM115
            path = Path(file.name)
        file.write(content)
        file.flush()
        return path

    def build_tree(self, replaced: Mapping[Path, bytes | None], directory: Path) -> None:
        """`replaced`: the content of each file that differs, or None to hide it. `directory`: the project's, which is
        real too, because Compose is started in it."""
        parents = {parent for path in (*replaced, directory / "any") for parent in path.parents}
        for parent in sorted(parents):
            self.path_of(parent).mkdir(exist_ok=True)
            with contextlib.suppress(OSError):  # it may be missing, or closed to listings
                for name in os.listdir(parent):
                    if parent / name not in parents and parent / name not in replaced:
                        self.path_of(parent / name).symlink_to(parent / name)
        for path, content in replaced.items():
            if content is not None and path not in parents:
                self.path_of(path).symlink_to(self.add_private_file(content))


@contextlib.contextmanager
def open_mirror() -> Iterator[Mirror]:
    with tempfile.TemporaryDirectory(prefix="shoal-project-") as directory, contextlib.ExitStack() as closing:
        yield Mirror(Path(os.path.realpath(directory)), closing)
