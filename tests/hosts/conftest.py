"""The package of this checkout."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT


@pytest.fixture(scope="session")
def package() -> Path:
    subprocess.run([ROOT / "script/package", "--venv", sys.prefix], check=True)
    (built,) = (ROOT / "dist").glob("shoal_*.deb")
    return built
