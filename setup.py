"""Computes the package version, records the commit in wheels and sdists, and gives wheels an archive of the source.

The rest is in pyproject.toml.
"""

from __future__ import annotations

import sys
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

ROOT = Path(__file__).resolve().parent
sys.path.insert(0, str(ROOT))

from daemon.source import ARCHIVE, build_archive, find_stamp, is_complete, package_version  # noqa: E402
from daemon.version import STAMP  # noqa: E402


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
            if is_complete():
                (self.build_lib / ARCHIVE).write_bytes(build_archive())


class Sdist(sdist):
    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        write_stamp(Path(base_dir))


if __name__ == "__main__":
    setup(version=package_version(), cmdclass={"build_py": BuildPy, "sdist": Sdist})
