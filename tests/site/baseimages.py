"""Stand-ins for the images that the examples pull from Docker Hub, made of Debian's packages and cached in .tools/site.

Lab hosts reach no package source. So the base image of an example already has the packages that its Dockerfile names,
and no others. The Dockerfile runs unchanged, and the real apt-get finds nothing left to install.
As a program, inside a lab host, it pushes an image: `python -m tests.site.baseimages DIRECTORY NAME:TAG`.
"""

import fcntl
import hashlib
import re
import sys
import tempfile
from pathlib import Path

from lab import image as lab_image
from lab.engines import MIRROR
from lab.paths import ROOT
from tests.integration import fresh
from tests.site.images import CACHE, read_image, write_image
from tests.site.packages import run

RELEASE = "trixie"
OMITTED = (
    "./dev/*",
    "./etc/apt/sources.list*",
    "./usr/share/doc",
    "./usr/share/i18n",
    "./usr/share/locale",
    "./usr/share/man",
    "./var/lib/postgresql/17",
    # PostgreSQL's JIT compiler would be a third of each image.
    "bitcode",
    "libLLVM*",
    "libz3*",
    "llvmjit*",
)
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
POSTGRES_DATA = "/var/lib/postgresql/data"
POSTGRES_START = """\
set -eu
[ "$1" = postgres ] || exec "$@"
install -d -m 700 -o postgres "$PGDATA" /run/postgresql
as_postgres="setpriv --reuid postgres --regid postgres --init-groups"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    $as_postgres initdb --auth=trust --pwfile="$POSTGRES_PASSWORD_FILE"
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    sync "$PGDATA/pg_hba.conf"
fi
exec $as_postgres "$@" -c 'listen_addresses=*'
"""
POSTGRES_CONFIG = {
    "Env": [PATH.replace("=", "=/usr/lib/postgresql/17/bin:"), f"PGDATA={POSTGRES_DATA}", "LANG=C.UTF-8"],
    "Entrypoint": ["sh", "-c", POSTGRES_START, "start"],
    "Cmd": ["postgres"],
    "ExposedPorts": {"5432/tcp": {}},
    "Volumes": {POSTGRES_DATA: {}},
    "StopSignal": "SIGINT",
}
"""The part of the official image's interface that the shop uses."""


def build_for(example):
    """Returns the directories of the images that an example needs, by their names."""
    directory = ROOT / "examples" / example
    dockerfile = (directory / "Dockerfile").read_text()
    base = re.search(r"^FROM (\S+)", dockerfile, re.MULTILINE)[1]
    packages = re.search(r"--no-install-recommends (.*) \\", dockerfile)[1].split()
    images = {base: _build(packages, {"Env": [PATH]})}
    for name in re.findall(r"image: (postgres:\S+)", (directory / "compose.yaml").read_text()):
        images[name] = _build(["postgresql-17"], POSTGRES_CONFIG)
    return images


def push_for(example, lab):
    """Puts those images into the lab's mirror of Docker Hub."""
    for name, directory in build_for(example).items():
        command = (sys.executable, "-m", "tests.site.baseimages", str(directory), name)
        result = lab.run("registry", "env", f"PYTHONPATH={ROOT}", *command)
        assert result.returncode == 0, result.stderr


def build_root(packages):
    """Returns the root file system of an image, which the caller must not change."""
    return fresh.system(RELEASE, "--variant=apt", f"--include={','.join(packages)}")


def _build(packages, settings):
    key = hashlib.sha256(repr((packages, settings, OMITTED)).encode()).hexdigest()[:12]
    target = CACHE / f"base-{key}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if target.exists():
            return target
        root = build_root(packages)
        with tempfile.TemporaryDirectory(prefix="build-", dir=CACHE) as temporary:
            archive = Path(temporary) / "layer.tar"
            excludes = [f"--exclude={pattern}" for pattern in OMITTED]
            run("tar", "--create", "--numeric-owner", "--file", archive, *excludes, "--directory", root, ".")
            write_image(archive.read_bytes(), settings, Path(temporary) / "image")
            (Path(temporary) / "image").rename(target)
    return target


if __name__ == "__main__":
    repository, tag = sys.argv[2].split(":")
    lab_image.push(MIRROR, f"library/{repository}", read_image(Path(sys.argv[1])), tag)
