"""The layer between an image and the container's own files: the mount points of all containers. With this layer, a
mount point exists and is no change of the container. Blocking.

Invariant: a directory of the image keeps its owner and mode, in the container and in its commits.
"""

import os
import stat
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path

import msgspec

from worker.engine.containers.rootfs import layered
from worker.engine.files import overlayxattrs
from worker.engine.files.tree import remove_tree

DIRECTORIES = ("dev", "dev/pts", "dev/shm", "proc", "sys", "etc")
FILES = ("dev/console", "etc/hosts", "etc/hostname", "etc/resolv.conf")
MARK = ".dockerenv"
"""Programs look for this file to tell whether they run in a container. Steps of BuildKit have none."""


class Attributes(msgspec.Struct, frozen=True):
    """Of a directory."""

    mode: int = 0o755
    owner: tuple[int, int] = (0, 0)
    xattrs: tuple[tuple[str, bytes], ...] = ()


def make(path: Path, attributes: dict[str, Attributes] | None = None, *, marked: bool = True) -> None:
    """Make the layer; idempotent. `attributes` are for directories with another owner or mode than root's 755."""
    for name in DIRECTORIES:
        (path / name).mkdir(parents=True, exist_ok=True, mode=0o755)
    for name in (*FILES, *([MARK] if marked else [])):
        if not (path / name).exists():  # the disk may be read-only
            (path / name).touch(mode=0o755 if name in (MARK, "dev/console") else 0o644)
    if not os.path.lexists(path / "etc/mtab"):
        os.symlink("/proc/mounts", path / "etc/mtab")
    for name, wanted in (attributes or {}).items():
        os.chown(path / name, *wanted.owner)
        os.chmod(path / name, wanted.mode)
        for key, value in wanted.xattrs:
            os.setxattr(path / name, key, value)


def choose_layer(layers: Sequence[Path], common: Path, own: Path, *, marked: bool = True) -> Path:
    """The layer for an image, whose layers are given lowest first: `common`, which fits nearly all images, or a new
    layer `own`."""
    attributes = _find_custom_attributes(tuple(map(os.fspath, layers)))
    if not attributes:
        return common
    if not own.exists():
        half = own.with_name(own.name + ".tmp")
        remove_tree(half)
        make(half, attributes, marked=marked)
        half.rename(own)
    return own


@lru_cache(maxsize=128)
def _find_custom_attributes(layers: tuple[str, ...]) -> dict[str, Attributes]:
    """Attributes of our directories in the image, where they differ from the default. Layers never change."""
    directories = [(name, _read_attributes(layers, name)) for name in DIRECTORIES]
    return {
        name: attributes for name, attributes in directories if attributes is not None and attributes != Attributes()
    }


def _read_attributes(layers: Sequence[str], name: str) -> Attributes | None:
    """The attributes of the image's directory `name`. None if the image has no directory there."""
    entry = layered.find(layers, name)
    if entry is None or not entry.is_directory:
        return None
    info = entry.info
    return Attributes(stat.S_IMODE(info.st_mode), (info.st_uid, info.st_gid), _read_xattrs(entry.host_path))


def _read_xattrs(path: str) -> tuple[tuple[str, bytes], ...]:
    keys = [key for key in os.listxattr(path) if not key.startswith(overlayxattrs.PRIVATE)]
    return tuple((key, os.getxattr(path, key)) for key in keys)
