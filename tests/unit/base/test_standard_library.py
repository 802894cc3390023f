"""Programs that start without installed packages: a start of Python takes a third of the time, and less memory."""

import subprocess
import sys

from lab.paths import ROOT

SAYING_SO = [
    path
    for room in ("base", "worker")
    for path in sorted((ROOT / room).rglob("*.py"))
    if "standard library only" in path.read_text().partition('"""\n')[0].replace("\n", " ").lower()
]


def test_modules_that_claim_so_import_only_the_standard_library() -> None:
    assert len(SAYING_SO) > 8
    names = [".".join(path.relative_to(ROOT).with_suffix("").parts) for path in SAYING_SO]
    program = f"import sys; sys.path.append({str(ROOT)!r})\nfor name in {names}: __import__(name)"
    done = subprocess.run([sys.executable, "-I", "-S", "-c", program], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
