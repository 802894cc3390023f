"""Puts a wheel's packages below `shoal`, computes the version, records the commit, and adds an archive of the source.

The rest is in pyproject.toml.
"""

import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from setuptools import Distribution, setup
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
        if self.editable_mode:
            super().run()
            return
        # The wheel gets all of this directory, and an earlier build in this clone may have left other files there.
        shutil.rmtree(self.build_lib, ignore_errors=True)
        package = Path(self.build_lib, "shoal")
        self.build_lib = str(package)
        super().run()
        (package / "shoal.py").rename(package / "__init__.py")
        write_stamp(package)
        if is_complete():
            (package / ARCHIVE).write_bytes(build_archive())


class OneNameDistribution(Distribution):
    def iter_distribution_names(self) -> Iterator[str]:
        """For `top_level.txt`, by which tools tell which distribution an import belongs to."""
        yield "shoal"


class Sdist(sdist):
    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        write_stamp(Path(base_dir))


if __name__ == "__main__":
    setup(version=package_version(), distclass=OneNameDistribution, cmdclass={"build_py": BuildPy, "sdist": Sdist})
