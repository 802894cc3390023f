"""Keeps a file with a private key out of the git repository in whose directory it was written."""

import re
import subprocess
from pathlib import Path


def exclude(path: Path) -> bool:
    """Lists the file in the clone's own `info/exclude`, which is never committed, so that `git add .` skips it. Returns
    whether it has done so. Nothing needs to be done outside a repository, or if the file is ignored already."""
    try:
        if _run_git(path, "check-ignore", "--quiet", f"./{path.name}").returncode != 1:
            return False
        prefix = _run_git(path, "rev-parse", "--show-prefix").stdout.removesuffix("\n")
        excludes = path.parent / _run_git(path, "rev-parse", "--git-path", "info/exclude").stdout.removesuffix("\n")
        pattern = re.sub(r"([\\*?\[ ])", r"\\\1", f"/{prefix}{path.name}")
        if not pattern.isprintable():
            return False
        excludes.parent.mkdir(exist_ok=True)
        with excludes.open("a", encoding="utf-8") as file:
            file.write(f"\n{pattern}\n")
    except OSError, subprocess.TimeoutExpired:  # such as without git
        return False
    return True


def _run_git(path: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["git", *words], cwd=path.parent, capture_output=True, text=True, errors="replace", timeout=30, check=False
    )
