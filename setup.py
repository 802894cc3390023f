"""Computes the package version, and records the commit in wheels and sdists. The rest is in pyproject.toml.

The version is `RELEASE+TIME.NUMBER.gCOMMIT`, which pip and dpkg sort in the same way (docs/releasing.md).
"""

from __future__ import annotations

import sys
import time
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

ROOT = Path(__file__).resolve().parent
sys.path.insert(0, str(ROOT))

from daemon import VERSION  # noqa: E402
from daemon.version import SHORT_DIGITS, STAMP, Stamp, git, read_stamp  # noqa: E402


def find_stamp() -> Stamp | None:
    """None for a copy of the files that has neither .git nor a recorded commit."""
    if (recorded := read_stamp(ROOT)) or not (ROOT / ".git").exists():
        return recorded
    history = [line.split() for line in git(ROOT, "rev-list", "--timestamp", "HEAD").splitlines()]
    if not history:
        sys.stderr.write("warning: git cannot read this clone, so the package version has no commit\n")
        return None
    # The newest time of all ancestors never decreases, even if a committer's clock was wrong.
    newest_s = max(int(time_s) for time_s, _ in history)
    dirty = bool(git(ROOT, "status", "--porcelain", "--untracked-files=no"))
    return Stamp(history[0][1], newest_s, len(history), dirty)


def package_version() -> str:
    stamp = find_stamp()
    if stamp is None:
        return VERSION
    moment = time.strftime("%Y%m%d%H%M%S", time.gmtime(stamp.time_s))
    return f"{VERSION}+{moment}.{stamp.number}.g{stamp.commit[:SHORT_DIGITS]}{'.dirty' if stamp.dirty else ''}"


def write_stamp(tree: Path) -> None:
    """Record the commit in a copy of the source."""
    if stamp := find_stamp():
        (tree / STAMP).unlink(missing_ok=True)  # it may be a hard link to the tracked file
        (tree / STAMP).write_text(stamp.text())


class BuildPy(build_py):
    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            write_stamp(Path(self.build_lib))


class Sdist(sdist):
    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        write_stamp(Path(base_dir))


if __name__ == "__main__":
    setup(version=package_version(), cmdclass={"build_py": BuildPy, "sdist": Sdist})
