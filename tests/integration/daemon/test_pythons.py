"""The daemon under other builds of Python, and installed by other tools.

conda-forge's builds lack functions that Debian's have, and load more modules from files, which a process in a chroot
can't do.
"""

import shutil
import sys
from pathlib import Path

import pytest

from cli.commands import COMMANDS
from lab.paths import ROOT, TOOLS
from tests.integration.daemon.helperprocesses import PAGE_FLAGS, run, use_helper_processes
from tests.integration.shoald import running
from tests.releases import require_clone
from tests.support.conda import conda

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("micromamba"), reason="micromamba is missing: it fetches conda-forge's Python"),
]
CACHE = TOOLS / "pythons"
LOCKED = ROOT / "requirements/run.txt"


def smoke_test(shoal: list[str | Path], directory: Path, **daemon: Path) -> None:
    with running(*PAGE_FLAGS, checkout=directory, **daemon) as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        use_helper_processes(found.at("1.44"), shoal, directory)


@pytest.mark.parametrize("version", ["3.11", "3.15"])
def test_the_locked_libraries_on_the_oldest_and_the_newest_python(version: str) -> None:
    python = conda(f"python={version}") / "python"
    venv = CACHE / f"locked-{version}"
    if not (venv / LOCKED.name).exists() or (venv / LOCKED.name).read_bytes() != LOCKED.read_bytes():
        run(python, "-m", "venv", "--clear", venv)  # with its own pip: Debian 12's does not run on this Python
        run(venv / "bin/pip", "install", "--no-compile", "--no-deps", "-r", LOCKED)
        shutil.copy(LOCKED, venv)
    smoke_test([venv / "bin/python", "-m", "cli"], ROOT, python=venv / "bin/python")


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("wheel")
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "-w", directory, f"git+file://localhost{ROOT}@{head()}")
    return next(directory.glob("shoal-*.whl"))


def head() -> str:
    require_clone()
    return run("git", "-C", ROOT, "rev-parse", "HEAD").strip()


@pytest.mark.parametrize(
    ("build", "tool", "source"),
    [
        ("3.11", "pip", "wheel"),
        ("3.12", "pipx", "wheel"),
        ("3.13", "uv", "git"),
        ("3.14", "pip", "git"),
        ("3.15", "pipx", "git"),
        ("debian", "uv", "wheel"),
    ],
)
def test_installation_with_other_python_versions(
    build: str, tool: str, source: str, wheel: Path, tmp_path: Path
) -> None:
    """Of the last commit, with the newest libraries that pyproject.toml allows."""
    python = Path("/usr/bin/python3") if build == "debian" else conda(f"python={build}") / "python"
    package = wheel if source == "wheel" else f"git+file://localhost{ROOT}@{head()}"
    home, programs = tmp_path / "home", tmp_path / "bin"
    if tool == "pip":
        run(python, "-m", "venv", tmp_path)
        run(programs / "pip", "install", package)
    elif tool == "pipx":
        places = {"PIPX_HOME": str(home), "PIPX_BIN_DIR": str(programs), "PIPX_MAN_DIR": str(tmp_path / "man")}
        run(conda("pipx") / "pipx", "install", "--python", python, package, **places)
    else:
        places = {"UV_TOOL_DIR": str(home), "UV_TOOL_BIN_DIR": str(programs), "UV_CACHE_DIR": str(tmp_path / "cache")}
        run(conda("uv") / "uv", "tool", "install", "--python", python, package, **places)
    shoald = programs / "shoald"
    assert head()[:7] in run(shoald, "--version")
    smoke_test([programs / "shoal"], Path("/"), program=shoald)


def test_the_client_installs_from_wheels_on_the_newest_python(wheel: Path, tmp_path: Path) -> None:
    """Homebrew's pipx takes a new Python long before a host's distribution does, and a laptop may have no compiler."""
    run(conda("python=3.15") / "python", "-m", "venv", tmp_path)
    run(tmp_path / "bin/pip", "install", "--only-binary=:all:", wheel)
    for command in COMMANDS:
        assert command in run(tmp_path / "bin/shoal", command, "--help")
