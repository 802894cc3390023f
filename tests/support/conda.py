"""Pythons and installers from conda-forge."""

import os
import shutil
import subprocess
import zlib
from pathlib import Path

from lab.paths import ROOT, TOOLS
from tests.support.downloads import cached

RUNTIME = ROOT / "script/runtime"


def download_locked_python() -> Path:
    """A mirror of conda-forge with the packages of requirements/python.txt. Made once."""
    name = f"locked-python-{zlib.crc32((ROOT / 'requirements/python.txt').read_bytes()):08x}"
    return cached(name, lambda root, _: subprocess.run([RUNTIME, "download", root], check=True))


def conda(package: str) -> Path:
    """The `bin` directory of an environment with this package. Made once."""
    place = TOOLS / "pythons" / package.replace("=", "-")
    if not (place / "complete").exists():
        shutil.rmtree(place, ignore_errors=True)
        create = ["micromamba", "create", "-y", "-q", f"--prefix={place}", "--override-channels", "-c", "conda-forge"]
        subprocess.run([*create, package], env=os.environ | {"MAMBA_REGISTER_ENVS": "false"}, check=True)
        (place / "complete").touch()
    return place / "bin"
