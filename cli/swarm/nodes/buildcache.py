"""The packages that managers have built, kept on the client for further hosts."""

import hashlib
import io
import os
import tarfile
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from api.types.labels import SSH
from api.types.swarm_views import NodeView
from base.atomicfile import write_durably
from cli import output
from cli.swarm.nodes.state import is_manager, labels_of

KEPT_MAX: Final = 4


class Manager(NamedTuple):
    """A package runs as root, so it is used only while its builder is a manager of the swarm. A host can claim any
    node ID, but SSH verifies its address."""

    node_id: str
    ssh: str


def managers_among(nodes: Iterable[NodeView]) -> list[Manager]:
    return [Manager(node.id, labels_of(node).get(SSH, "")) for node in nodes if is_manager(node)]


def compute_key(builder: Manager, platform: str, source: bytes) -> str:
    """`source`: a tar file. Its content counts, because its version does not tell uncommitted changes apart."""
    digest = hashlib.sha256(repr((*builder, platform)).encode())
    with tarfile.open(fileobj=io.BytesIO(source)) as tar:
        for member in tar:
            digest.update(repr((member.name, member.size)).encode())
            if file := tar.extractfile(member):
                digest.update(file.read())
    return digest.hexdigest()[:32]


def load(key: str) -> bytes | None:
    """None also for a damaged file."""
    with suppress(OSError):
        for path in _cache_directory().glob(f"{key}-*.deb"):
            package = path.read_bytes()
            if path == _package_path(key, package):
                return package
    return None


def store(key: str, package: bytes) -> None:
    """A failure only costs another build."""
    try:
        _cache_directory().mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(_package_path(key, package), package)
        for path in sorted(_cache_directory().glob("*-*.deb"), key=os.path.getmtime)[:-KEPT_MAX]:
            path.unlink()
    except OSError as error:
        output.warn(f"cannot keep the package in {_cache_directory()} for further hosts: {error.strerror}")


def _cache_directory() -> Path:
    return Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "shoal", "packages")


def _package_path(key: str, package: bytes) -> Path:
    return _cache_directory() / f"{key}-{hashlib.sha256(package).hexdigest()[:32]}.deb"
