"""The packages of this checkout and of the last release."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT, TOOLS
from tests.releases import RELEASES, require


@pytest.fixture(scope="session")
def package() -> Path:
    subprocess.run([ROOT / "script/package", "--venv", sys.prefix], check=True)
    (built,) = (ROOT / "dist").glob("shoal_*.deb")
    return built


@pytest.fixture(scope="session")
def old_package(tmp_path_factory):
    """Built once."""
    if not (kept := TOOLS / f"packages/shoal-{RELEASES[0].commit}.deb").exists():
        require(RELEASES[0])
        clone = tmp_path_factory.mktemp("old")
        subprocess.run(["git", "clone", "-q", ROOT, clone], check=True)
        subprocess.run(["git", "checkout", "-q", RELEASES[0].commit], cwd=clone, check=True)
        subprocess.run([clone / "script/package", "--python", "3.13"], check=True)
        kept.parent.mkdir(exist_ok=True)
        shutil.move(next((clone / "dist").glob("*.deb")), kept)
    return kept
