"""The daemon on the Python that the package carries, and installed by other tools."""

import shutil
import ssl
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.commands import COMMANDS
from lab.paths import ROOT, TOOLS
from tests.integration.daemon.helperprocesses import PAGE_FLAGS, run, use_helper_processes
from tests.integration.shoald import running
from tests.releases import require_clone
from tests.support.conda import RUNTIME, conda

pytestmark = [pytest.mark.root, pytest.mark.timeout(900)]
LOCKED = ROOT / "requirements/run.txt"


def smoke_test(shoal: list[str | Path], directory: Path, **daemon: Path) -> None:
    with running(*PAGE_FLAGS, checkout=directory, **daemon) as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        use_helper_processes(found.at("1.44"), shoal, directory)


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The locked one. It is moved after its installation, as in the package."""
    with tempfile.TemporaryDirectory(dir=TOOLS) as directory:
        built, prefix = tmp_path_factory.mktemp("runtime") / "python", Path(directory, "python")
        run(RUNTIME, "install", built, "--prefix", prefix)
        shutil.move(built, prefix)
        yield prefix / "bin/python3"


def test_the_locked_python_has_the_hosts_authorities_and_time_zones(python: Path) -> None:
    """Without the environment, in which development machines often name the authorities."""
    program = "import ssl; print(*sorted(c['serialNumber'] for c in ssl.create_default_context().get_ca_certs()))"
    hosts = ssl.create_default_context(cafile="/etc/ssl/certs/ca-certificates.crt").get_ca_certs()
    assert run("env", "-i", python, "-c", program).split() == sorted(each["serialNumber"] for each in hosts)
    program = "import os, zoneinfo; print(os.path.realpath(zoneinfo.TZPATH[0]))"
    assert run("env", "-i", python, "-c", program).strip() == "/usr/share/zoneinfo"


def test_the_locked_libraries_on_the_locked_python(python: Path) -> None:
    venv = python.parents[2] / "venv"
    run(python, "-m", "venv", venv)
    run(venv / "bin/pip", "install", "--no-compile", "--no-deps", "-r", LOCKED)
    smoke_test([venv / "bin/python", "-m", "cli"], ROOT, python=venv / "bin/python")


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("wheel")
    run(sys.executable, "-m", "pip", "wheel", "--no-deps", "-w", directory, f"git+file://localhost{ROOT}@{head()}")
    return next(directory.glob("shoal-*.whl"))


def head() -> str:
    require_clone()
    return run("git", "-C", ROOT, "rev-parse", "HEAD").strip()


@pytest.mark.skipif(not shutil.which("micromamba"), reason="micromamba is missing: it fetches pipx and uv")
@pytest.mark.parametrize(("tool", "source"), [("pip", "wheel"), ("pipx", "git"), ("uv", "git")])
def test_installation_by_other_tools(tool: str, source: str, python: Path, wheel: Path, tmp_path: Path) -> None:
    """Of the last commit, with the newest libraries that pyproject.toml allows."""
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


def test_the_client_installs_without_a_compiler(python: Path, wheel: Path, tmp_path: Path) -> None:
    run(python, "-m", "venv", tmp_path)
    run(tmp_path / "bin/pip", "install", "--only-binary=:all:", wheel)
    for command in COMMANDS:
        assert command in run(tmp_path / "bin/shoal", command, "--help")
