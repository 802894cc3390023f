"""Earlier releases, unpacked from this clone's history."""

import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from daemon.version import run_git
from lab.lab import Lab
from lab.paths import ROOT
from tests.support.downloads import cached

START = "import sys; from daemon.main import main; sys.exit(main(sys.argv[1:]))"
_START_EITHER = """import sys
lazy import cli.main, daemon.main
is_command = sys.argv[1:] and not sys.argv[1].startswith("-")
sys.exit((cli if is_command else daemon).main.main(sys.argv[1:]))"""
"""From 0.10.0 on, the daemon's program is no longer the client too."""


class Release(NamedTuple):
    commit: str
    version: str
    level: int
    """Its feature level (api.types.levels)."""


V0_10_0 = Release("43d15c62e", "0.10.0", 11)
V0_9_0 = Release("68fba7d76", "0.9.0", 10)
V0_8_0 = Release("b8d2f8dc", "0.8.0", 9)
V0_7_0 = Release("ac6cb5e8", "0.7.0", 8)
V0_6_0 = Release("4ef291c9", "0.6.0", 7)
V0_5_0 = Release("1b2b3d12", "0.5.0", 6)
V0_4_0 = Release("799f7482", "0.4.0", 5)
V0_3_1 = Release("9fca8cd5", "0.3.1", 4)
V0_3_0 = Release("77e87d69", "0.3.0", 4)
V0_2_0 = Release("dcf27120", "0.2.0", 3)
V0_1_0 = Release("c63706f4", "0.1.0", 2)
RELEASES = (
    V0_10_0,
    V0_9_0,
    V0_8_0,
    V0_7_0,
    V0_6_0,
    V0_5_0,
    V0_4_0,
    V0_3_1,
    V0_3_0,
    V0_2_0,
    V0_1_0,
    Release("a0fc947", "0.1.0", 1),
    Release("d4b50dd", "0.1.0", 0),
)
"""The newest first."""


def require_clone() -> None:
    """Skips the test in a source archive. A shallow clone is enough."""
    if not (ROOT / ".git").exists():
        pytest.skip("needs a git clone, because it installs the files that git tracks")


def require(release: Release) -> None:
    """Skips the test if this checkout lacks the release, as a shallow clone and a source archive do."""
    if not run_git(ROOT, "rev-parse", "--verify", "--quiet", f"{release.commit}^{{commit}}"):
        pytest.skip(f"needs release {release.version} (commit {release.commit}), which git fetch --unshallow gets")


def unpack(release: Release, tree: Path) -> list[str]:
    """Returns the command that starts the release's daemon, or its client if a command follows. Skips the test in a
    checkout without that commit."""
    require(release)
    archive = subprocess.run(["git", "-C", str(ROOT), "archive", release.commit], stdout=subprocess.PIPE, check=True)
    subprocess.run(["tar", "-x", "-C", str(tree), "--exclude=tests"], input=archive.stdout, check=True)
    # 0.1.0 needs functions that some builds of Python lack.
    python = str(_debian_python()) if release.version == "0.1.0" else sys.executable
    return ["env", "-u", "PYTHONDONTWRITEBYTECODE", f"PYTHONPATH={tree}", python, "-P", "-c", _start_of(tree)]


def _start_of(tree: Path) -> str:
    return _START_EITHER if (tree / "shoal.py").exists() else START


def _debian_python() -> Path:
    """A virtual environment of the distribution's Python, with the libraries of the last release that ran on it."""

    def install(root: Path, locked: Path) -> None:
        locked.write_text(run_git(ROOT, "show", f"{V0_10_0.commit}:requirements/test.txt"))  # 0.1.0 needs pyroute2
        subprocess.run(["/usr/bin/python3", "-m", "venv", "--without-pip", root], check=True)
        pip = [sys.executable, "-m", "pip", "--python", f"{root}/bin/python", "--disable-pip-version-check"]
        subprocess.run([*pip, "install", "-q", "--require-hashes", "-r", locked], check=True)

    return cached(f"debian-python-{V0_10_0.commit}", install) / "bin/python"


def build_package(release: Release) -> Path:
    """The release's Debian package, which is built once. Skips the test in a checkout without that commit."""
    require(release)

    def build(root: Path, clone: Path) -> None:
        subprocess.run(["git", "clone", "-q", ROOT, clone], check=True)
        subprocess.run(["git", "checkout", "-q", release.commit], cwd=clone, check=True)
        subprocess.run([clone / "script/package"], check=True)
        (clone / "dist").rename(root)

    return next(cached(f"package-{release.commit}", build).glob("*.deb"))


def client_prefix(tree: Path) -> list[str]:
    """Returns the `Project.prefix` that runs an unpacked release. Its first argument is this checkout's program."""
    start = f"import sys; del sys.argv[1]; {_start_of(tree)}"
    return ["env", "-u", "PYTHONDONTWRITEBYTECODE", f"PYTHONPATH={tree}", sys.executable, "-P", "-c", start]


def install(lab: Lab, host: str, program: list[str]) -> None:
    """The lab has started this checkout. The old release gets an empty data root and a rebooted host."""
    lab.stop(host)
    assert lab.run(host, "rm", "-r", "/var/lib/shoal").returncode == 0
    lab.power_off(host)
    lab.start(host, program=program)
