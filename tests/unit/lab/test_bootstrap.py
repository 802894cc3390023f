"""A copy of script/bootstrap runs with few programs, and changes nothing here."""

import os
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from lab.paths import ROOT

PROGRAMS = ("bash", "cat", "cut", "dirname", "env", "grep", "mktemp", "rm", "sed", "sha256sum", "uname")


@pytest.mark.parametrize(
    ("there", "words", "absent"),
    [
        (
            {"id": "echo 0"},
            ["no apt-get", "Debian, Ubuntu: apt-get install crun ", "Fedora: dnf install crun "],
            "sudo",
        ),
        ({"id": "echo 0", "dnf": "", "crun": "", "nsenter": ""}, ["Fedora: dnf install "], "crun"),
        (
            {"id": "echo 1000", "apt-get": "exit 9", "dpkg-query": "exit 1"},
            ["not root, and there is no sudo", "Debian, Ubuntu: apt-get install crun libnftables1 busybox-static"],
            "Fedora",
        ),
        (
            {"id": "echo 0", "apt-get": "echo no network; exit 100", "dpkg-query": "exit 1"},
            ["no network", "could not install them", "apt-get install crun"],
            "Fedora",
        ),
    ],
)
def test_bootstrap_names_missing_prerequisites(
    tmp_path: Path, there: dict[str, str], words: list[str], absent: str
) -> None:
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in PROGRAMS:
        (programs / name).symlink_to(str(shutil.which(name)))
    for name, script in there.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    (tmp_path / "script").mkdir()
    shutil.copy(ROOT / "script/bootstrap", tmp_path / "script")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    shutil.copy(ROOT / ".python-version", tmp_path)
    shutil.copytree(ROOT / "requirements", tmp_path / "requirements")
    command = [str(programs / "bash"), str(tmp_path / "script/bootstrap")]
    done = subprocess.run(command, env={"PATH": str(programs)}, capture_output=True, text=True, timeout=20)
    assert done.returncode == 1
    assert all(word in done.stderr for word in words), done.stderr
    assert absent not in done.stderr
    assert not (tmp_path / ".venv").exists()


FAKE_PYTHON = """#!/bin/sh
case "$*" in
    *find_spec*) [ ! -e broken ] ;;
    *--require-hashes*) rm -f broken; echo install >>installs; [ "$(wc -l <installs)" != 1 ] || cat gate ;;
esac
"""


def fake_clone(tmp_path: Path) -> dict[str, str]:
    """Returns the environment for its bootstrap."""
    for name in ("script", "bin", ".venv/bin"):
        (tmp_path / name).mkdir(parents=True)
    shutil.copy(ROOT / "script/bootstrap", tmp_path / "script")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    shutil.copy(ROOT / ".python-version", tmp_path)
    shutil.copytree(ROOT / "requirements", tmp_path / "requirements")
    for name, text in {
        ".venv/bin/python": FAKE_PYTHON,
        "bin/dpkg-query": "#!/bin/sh\necho install ok installed",
    }.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    return {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}", "PYTHON": sys.executable}


@pytest.mark.parametrize("flags", [[], ["--repair"]])
def test_an_environment_that_lost_its_packages_is_rebuilt(tmp_path: Path, flags: list[str]) -> None:
    run = partial(subprocess.run, [tmp_path / "script/bootstrap", *flags], env=fake_clone(tmp_path), check=True)
    (tmp_path / "gate").touch()
    for _ in range(2):
        (tmp_path / "broken").touch()
        run()
        run()
    assert (tmp_path / "installs").read_text() == "install\n" * 2


def test_a_second_bootstrap_waits_and_finds_the_work_done(tmp_path: Path) -> None:
    """The first one is held inside pip by a pipe, until the second one has reported that it waits."""
    environment = fake_clone(tmp_path)
    os.mkfifo(tmp_path / "gate")
    start = partial(subprocess.Popen, [tmp_path / "script/bootstrap"], env=environment, stderr=subprocess.PIPE)
    with start() as first:
        gate = (tmp_path / "gate").open("w")  # returns when the first one is installing
        with start() as second:
            with gate:
                message = second.stderr.readline()
            second.communicate()
    assert b"waiting for another bootstrap" in message
    assert (first.returncode, second.returncode) == (0, 0)
    assert (tmp_path / "installs").read_text() == "install\n"
