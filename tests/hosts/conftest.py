"""The packages of this checkout and of the last release."""

import subprocess
from pathlib import Path

import pytest

from lab.paths import ROOT
from tests.releases import RELEASES, build_package


@pytest.fixture(scope="session")
def package() -> Path:
    subprocess.run([ROOT / "script/package"], check=True)
    (built,) = (ROOT / "dist").glob("shoal_*.deb")
    return built


@pytest.fixture(scope="session")
def old_package() -> Path:
    return build_package(RELEASES[0])
