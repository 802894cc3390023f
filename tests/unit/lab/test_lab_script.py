"""When script/lab runs script/bootstrap."""

import shutil
import subprocess
from pathlib import Path

import pytest

from lab.paths import ROOT


@pytest.mark.parametrize(
    ("words", "installed", "expected"),
    [
        ("--name up exec m1 -- ip link set lo up", True, False),
        ("status", True, False),
        ("status", False, True),
        ("--name a up", True, True),
        ("--name=a scenario", True, True),
    ],
)
def test_only_a_new_lab_or_a_new_clone_needs_bootstrap(
    tmp_path: Path, words: str, installed: bool, expected: bool
) -> None:
    for name in ("script/bootstrap", ".venv/bin/python"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(f"#!/bin/sh\necho {Path(name).name}\n")
        (tmp_path / name).chmod(0o755)
    if installed:
        (tmp_path / ".venv/.bootstrap").touch()
    script = shutil.copy(ROOT / "script/lab", tmp_path / "script")
    done = subprocess.run([script, *words.split()], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["bootstrap"] * expected + ["python"]
