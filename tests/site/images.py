"""The site's images: one layer of unpacked packages each, cached in .tools/site.

Configuration and the app's code are not in the images: the stack brings them as configs.
As a program, inside a lab host, it pushes cached images: `python -m tests.site.images REGISTRY NAME...`.
"""

import fcntl
import gzip
import hashlib
import json
import os
import shutil
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from lab import image as lab_image
from lab.paths import TOOLS
from tests.site import packages
from tests.site.packages import run

CACHE = TOOLS / "site"
UID = 999
"""The unprivileged user `site`, which runs the app and the database."""
UNUSED = ("usr/share/doc", "usr/share/man", "usr/share/locale", "usr/lib/*/gconv", "usr/lib/postgresql/*/lib/bitcode")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/bin:/usr/lib/postgresql/15/bin"


@dataclass(frozen=True)
class Recipe:
    debian: tuple[str, ...]
    conda: tuple[str, ...] = ()
    volume: str | None = None
    """A directory that belongs to the user `site`."""


RECIPES = {
    "app": Recipe(debian=("gunicorn", "python3-psycopg2")),
    "postgres": Recipe(debian=("postgresql-15",), volume="data"),
    "stores": Recipe(debian=("sqlite3", "redis-server"), volume="data"),
    "nginx": Recipe(debian=("nginx",)),
    "usual": Recipe(debian=("nginx", "gunicorn", "python3-django", "nodejs", "php8.2-fpm")),
    "traefik": Recipe(debian=("libc6",), conda=("traefik",)),
}


def cached_image(name: str) -> Path:
    """The image's directory in the cache. Its name changes with the code that builds the image."""
    code = Path(__file__).read_bytes() + Path(packages.__file__).read_bytes()
    return CACHE / f"{name}-{hashlib.sha256(code).hexdigest()[:12]}"


def build_missing(names: Sequence[str]) -> None:
    """Build the images that are not in the cache. An interrupted build leaves no partial image."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        missing = [name for name in names if not cached_image(name).exists()]
        if not missing:
            return
        for pattern in ("build-*", *(f"{name}-*" for name in missing)):
            for outdated in CACHE.glob(pattern):
                shutil.rmtree(outdated)
        with tempfile.TemporaryDirectory(prefix="build-", dir=CACHE) as temporary:
            work = Path(temporary)
            debian = packages.Debian(work / "apt")
            for name in missing:
                root = work / f"{name}.root"
                _make_root(RECIPES[name], root, debian, work / "conda")
                _pack(root, work / name)
                (work / name).rename(cached_image(name))


def _make_root(recipe: Recipe, root: Path, debian: packages.Debian, downloads: Path) -> None:
    debian.unpack(("busybox-static", *recipe.debian), root)
    for pattern in UNUSED:
        for directory in root.glob(pattern):
            shutil.rmtree(directory)
    for applet in run(root / "bin/busybox", "--list").split():
        if not os.path.lexists(root / "bin" / applet):
            (root / "bin" / applet).symlink_to("busybox")
    for name in recipe.conda:
        packages.copy_conda_program(name, downloads, root / "usr/bin" / name)
    (root / "etc").mkdir(exist_ok=True)
    (root / "etc/passwd").write_text(f"root:x:0:0::/:/bin/sh\nsite:x:{UID}:{UID}::/tmp:/bin/sh\n")
    (root / "etc/group").write_text(f"root:x:0:\nsite:x:{UID}:\n")
    for path, mode in {".": 0o755, "etc": 0o755, "etc/passwd": 0o644, "etc/group": 0o644}.items():
        (root / path).chmod(mode)  # whatever the umask is
    (root / "tmp").mkdir(exist_ok=True)
    (root / "tmp").chmod(0o1777)
    if recipe.volume:
        (root / recipe.volume).mkdir()
        os.chown(root / recipe.volume, UID, UID)
    if (root / "usr/bin/python3").exists():  # without bytecode, each task would compile its modules at its start
        run("chroot", root, "/usr/bin/python3", "-m", "compileall", "-q", "/usr/lib")


def _pack(root: Path, target: Path) -> None:
    archive = root.with_suffix(".tar")
    run("tar", "--create", "--numeric-owner", "--file", archive, "--directory", root, ".")
    write_image(archive.read_bytes(), {"Env": [f"PATH={PATH}"]}, target)


def write_image(layer: bytes, settings: dict[str, object], target: Path) -> None:
    """Store an image with one layer in the new directory `target`."""
    target.mkdir()
    config = {
        "architecture": run("dpkg", "--print-architecture").strip(),
        "os": "linux",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [lab_image.digest(layer)]},
    }
    (target / "config.json").write_text(json.dumps(config))
    (target / "layer.tar.gz").write_bytes(gzip.compress(layer, 1, mtime=0))


def read_image(directory: Path) -> lab_image.Image:
    packed = (directory / "layer.tar.gz").read_bytes()
    return lab_image.Image(layer=b"", packed=packed, config=(directory / "config.json").read_bytes())


def push(registry: str, name: str) -> None:
    """Push a cached image as `site/NAME:latest`."""
    lab_image.push(registry, f"site/{name}", read_image(cached_image(name)), "latest")


if __name__ == "__main__":
    for image_name in sys.argv[2:]:
        push(sys.argv[1], image_name)
