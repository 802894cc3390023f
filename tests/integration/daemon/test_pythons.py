"""The daemon under other builds of Python, and installed by other tools.

conda-forge's builds lack functions that Debian's have, and load more modules from files, which a process in a chroot
can't do.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from base.chrooted import LATE_IMPORT
from cli.commands import COMMANDS
from daemon import VERSION
from lab.paths import ROOT, TOOLS
from tests.integration.shoald import running
from tests.releases import require_clone
from tests.support.conda import conda
from tests.support.doctor import inside
from tests.support.waiting import until
from tests.support.web_ui import VISIT, key_link

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("micromamba"), reason="micromamba is missing: it fetches conda-forge's Python"),
]
CACHE = TOOLS / "pythons"
LOCKED = ROOT / "requirements/run.txt"
ECHO = "import socket; assert b'QUIT' in socket.create_connection(('127.0.0.1', 8080), 2).recv(99)"
"""The task returns what it gets, which starts with the signature of the PROXY protocol."""


def run(*command: str | Path, **environment: str) -> str:
    done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def smoke_test(python: Path, shoald: list[str], directory: Path) -> None:
    """Use each helper process: zygote and monitors, nftables, DNS, the proxy, the web UI and metrics."""
    flags = ("--ui", "127.0.0.1:9400", "--metrics-addr", "127.0.0.1:9323")
    with running(*flags, python=python, checkout=directory) as found:
        api = found.at("1.44")
        doctor = [*inside(api), f"--wd={directory}", *shoald, "doctor", "-H", f"unix://{api.path}"]
        findings = run(*doctor)
        assert "ok       containers: " in findings
        assert f"daemon: shoald {VERSION} responds" in findings, "its own version, not the Docker release of its API"
        api.ok("POST", "/containers/" + api.run("victim") + "/kill")
        assert "ServerVersion" in run(*inside(api), sys.executable, "-c", VISIT, key_link(api))
        assert "shoal_" in run(*inside(api), "curl", "-sf", "--noproxy", "*", "http://127.0.0.1:9323/metrics")

        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        container = {
            "Image": api.ok("GET", "/images/busybox/json")["Id"],
            "Command": ["nc", "-ll", "-p", "80", "-e", "cat"],
        }
        ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
        spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": container}, "EndpointSpec": ports}
        api.ok("POST", "/services/create", spec | {"Labels": {"shoal.mesh": "proxy"}})
        echo = [*inside(api), sys.executable, "-c", ECHO]
        until(lambda: subprocess.run(echo, capture_output=True).returncode == 0, what="the proxy's header")
        log = (api.path.parent / "log").read_text()
        assert [line for line in log.splitlines() if LATE_IMPORT in line or "DeprecationWarning" in line] == []


def test_the_newest_python_of_conda_forge() -> None:
    python = conda("python=3.14") / "python"
    venv = CACHE / "locked"
    if not (venv / LOCKED.name).exists() or (venv / LOCKED.name).read_bytes() != LOCKED.read_bytes():
        run(python, "-m", "venv", "--clear", venv)  # with its own pip: Debian 12's does not run on this Python
        run(venv / "bin/pip", "install", "--no-compile", "--no-deps", "-r", LOCKED)
        shutil.copy(LOCKED, venv)
    smoke_test(venv / "bin/python", [str(venv / "bin/python"), "-m", "daemon.main"], ROOT)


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
        ("3.14", "pipx", "git"),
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
    smoke_test(shoald.resolve().with_name("python"), [str(shoald)], Path("/"))


def test_the_client_installs_from_wheels_on_the_newest_python(wheel: Path, tmp_path: Path) -> None:
    """Homebrew's pipx takes a new Python long before a host's distribution does, and a laptop may have no compiler."""
    run(conda("python=3.15") / "python", "-m", "venv", tmp_path)
    run(tmp_path / "bin/pip", "install", "--only-binary=:all:", wheel)
    for command in COMMANDS:
        assert command in run(tmp_path / "bin/shoal", command, "--help")
