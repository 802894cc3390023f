"""Keeps the source of the modules that the daemon has not imported yet.

The daemon imports the swarm, the manager, BuildKit and other parts when it first needs them. By then a package upgrade
or `git pull` may have replaced their files, and a module of another release would not fit those that are running.
"""

import logging
import os
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType

from isal import isal_zlib

log = logging.getLogger(__name__)

PACKAGES = ("api", "base", "ca", "daemon", "manager", "raft", "worker")


class _SnapshotLoader(SourceFileLoader):
    """Neither reads nor writes cached bytecode, which belongs to the file on disk."""

    def __init__(self, name: str, path: str, source: bytes) -> None:
        super().__init__(name, path)
        self._source = source

    def get_code(self, fullname: str) -> CodeType:
        return compile(self._source, self.path, "exec", dont_inherit=True)


class Snapshot:
    """A finder for `sys.meta_path`."""

    def __init__(self, root: Path, packages: Sequence[str] = PACKAGES) -> None:
        """Blocks. Raises OSError."""
        self._modules: dict[str, tuple[str, bytes]] = {}
        """By name: the path, and the compressed source."""
        for package in packages:
            for name, path in _modules_of(package, os.path.join(root, package)):
                if name not in sys.modules:
                    self._modules[name] = path, isal_zlib.compress(_read_bytes(path))

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """None leaves the module to Python's own finder, which uses cached bytecode."""
        if name not in self._modules:
            return None
        file, compressed = self._modules[name]
        source = isal_zlib.decompress(compressed)
        if _has_content(file, source):
            return None
        loader = _SnapshotLoader(name, file, source)
        # typeshed asks for `load_module`, which Python 3.15 has removed.
        return spec_from_file_location(name, file, loader=loader)  # type: ignore[arg-type]


def install(root: Path) -> None:
    """From now on, import the modules below `root` as they are at this moment. Blocks."""
    try:
        sys.meta_path.insert(0, Snapshot(root))
    except OSError as error:
        log.warning("failed to read the daemon's own files, so restart it right after an upgrade error=%s", error)
    else:
        log.debug("kept the source of the modules that are not loaded")


def _modules_of(package: str, directory: str) -> Iterator[tuple[str, str]]:
    """The name and path of each module in a package and its subpackages."""
    for entry in list(os.scandir(directory)):
        if entry.name == "__init__.py":
            yield package, entry.path
        elif entry.name.endswith(".py"):
            yield f"{package}.{entry.name.removesuffix('.py')}", entry.path
        elif entry.name != "__pycache__" and entry.is_dir(follow_symlinks=False):
            yield from _modules_of(f"{package}.{entry.name}", entry.path)


def _read_bytes(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read()


def _has_content(path: str, content: bytes) -> bool:
    try:
        return _read_bytes(path) == content
    except OSError:
        return False
