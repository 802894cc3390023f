"""The lock files in requirements/ agree with pyproject.toml and with each other."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from lab.paths import ROOT

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
RUN = [dependency for dependency in PYPROJECT["project"]["dependencies"] if "darwin" not in dependency]
DECLARED = {
    "build": PYPROJECT["build-system"]["requires"],
    "fetch": PYPROJECT["dependency-groups"]["fetch"],
    "run": RUN,
    "test": RUN + PYPROJECT["project"]["optional-dependencies"]["test"],
}


def entries(name):
    text = (ROOT / f"requirements/{name}.txt").read_text().replace("\\\n", "")
    return [line for line in text.splitlines() if not line.startswith("#")]


def locked(name):
    return {Requirement(line.partition("--hash")[0].strip()) for line in entries(name)}


@pytest.mark.parametrize("name", DECLARED)
def test_every_entry_is_an_exact_version_with_hashes_and_no_url(name):
    for line in entries(name):
        assert re.fullmatch(r"[a-z0-9-]+==[\w.]+( ; [^-/]+)?( +--hash=sha256:[0-9a-f]{64})+", line)
    assert "://" not in (ROOT / f"requirements/{name}.txt").read_text()


@pytest.mark.parametrize("name", DECLARED)
def test_locked_versions_are_in_the_declared_ranges(name):
    assert DECLARED[name]
    for declared in map(Requirement, DECLARED[name]):
        pins = [requirement for requirement in locked(name) if requirement.name == canonicalize_name(declared.name)]
        assert pins, f"{declared} is not locked: run script/lock"
        for pin in pins:
            assert str(pin.specifier).removeprefix("==") in declared.specifier, f"{declared}: run script/lock"


def test_tests_run_with_the_versions_that_users_get():
    assert {(requirement.name, requirement.specifier) for requirement in locked("run")} <= {
        (requirement.name, requirement.specifier) for requirement in locked("test")
    }


def test_the_locked_python_is_the_required_one_on_both_architectures():
    series = (ROOT / ".python-version").read_text().strip()
    assert PYPROJECT["project"]["requires-python"] == f">={series}"
    for line in entries("python"):
        assert re.fullmatch(r"linux-\w+/[\w.-]+\.conda [0-9a-f]{64}", line)
    pythons = re.findall(rf"linux-(\w+)/python-({series}\.\d+)-", "\n".join(entries("python")))
    assert [architecture for architecture, _ in pythons] == ["64", "aarch64"]
    assert pythons[0][1] == pythons[1][1]
