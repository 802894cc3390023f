"""Real programs from Debian, conda-forge and PyPI, downloaded once into .tools/programs."""

import subprocess
import sys
from pathlib import Path

from tests.integration.shoald import Api
from tests.site import packages
from tests.support.downloads import cached


def debian(release: str, *names: str) -> Path:
    """A root file system with these packages and their dependencies."""
    return cached("-".join((release, *names)), lambda root, work: packages.Debian(work, release).unpack(names, root))


def conda(name: str) -> Path:
    """The prefix with the newest version of a package whose programs need no fixed location."""
    return cached(f"conda-{name}", lambda root, work: packages.install_conda(name, work, root))


def pypi(*requirements: str) -> Path:
    """A directory for `PYTHONPATH`, with these packages and their dependencies."""

    def install(root: Path, _: Path) -> None:
        pip = [sys.executable, "-m", "pip", "install", "-q", "--no-compile", "--disable-pip-version-check"]
        subprocess.run([*pip, "--target", root, *requirements], check=True)

    return cached("-".join(("pypi", f"{sys.version_info.major}.{sys.version_info.minor}", *requirements)), install)


def import_image(api: Api, root: Path, name: str) -> None:
    archive = subprocess.run(["tar", "-c", "--exclude=./usr/share", "-C", root, "."], check=True, capture_output=True)
    response = api("POST", "/images/create", archive.stdout, fromSrc="-", repo=name)
    assert response.status == 200, response.body
    assert b"error" not in response.body, response.body
