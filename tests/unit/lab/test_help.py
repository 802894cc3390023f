"""Help is there before anything is installed: a fresh clone explains itself, and stays as it is."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT


@pytest.mark.parametrize(
    ("program", "module", "words"),
    [
        ("script/lab", ["-m", "lab"], r"^    ([a-z]+) |(--[a-z]+)"),
        ("compose-test/run", ["-m", "lab.cluster"], r"(--[a-z]+)"),
        ("script/bench", ["benchmarks/run.py"], r"^    ([a-z]+) "),
    ],
)
def test_help_needs_no_setup_and_lists_all_commands(
    tmp_path: Path, program: str, module: list[str], words: str
) -> None:
    for file in {program, "benchmarks/run.py"}:
        (tmp_path / file).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / file, tmp_path / file)
    before = sorted(tmp_path.rglob("*"))
    told = [
        subprocess.run([tmp_path / program, word], capture_output=True, text=True, check=True, timeout=60).stdout
        for word in ("-h", "--help")
    ]
    assert told[0] == told[1]
    assert sorted(tmp_path.rglob("*")) == before
    parser = subprocess.run([sys.executable, *module, "--help"], cwd=ROOT, capture_output=True, text=True, check=True)
    known = {"".join(found) for found in re.findall(words, parser.stdout, re.MULTILINE)} - {"--help"}
    assert known
    assert {name for name in known if not re.search(rf"(?<![\w-]){name}\b", told[0])} == set()
