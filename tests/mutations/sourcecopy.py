"""A private copy of the source, in which tests run. The checkout must not change, because other tests use it."""

import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from typing import NamedTuple
from xml.etree import ElementTree

from lab.paths import ROOT, TOOLS

OF_THE_OUTER_RUN = ("SHOAL_TEST_", "PYTEST_", "COVERAGE_", "PYTHONDONTWRITEBYTECODE", "PYTHONPYCACHEPREFIX")
"""Prefixes of variables that would select tests, record results, or change where bytecode is kept."""


class Result(NamedTuple):
    outcomes: list[str]
    """`passed`, `failure`, `skipped`, or `error` in collection or in a fixture."""
    message: str
    """Of the exceptions only. The output also quotes the source of assertions that have passed."""
    output: str


class SourceCopy:
    def __init__(self, directory):
        self._directory, self._root = directory, directory / "source"
        # Bytecode comes along to save compiling it, except for the files that another process is just writing.
        for package in (path.parent for path in ROOT.glob("*/__init__.py")):
            shutil.copytree(package, self._root / package.name, symlinks=True, ignore=shutil.ignore_patterns("*.pyc.*"))
        shutil.copy(ROOT / "pyproject.toml", self._root)
        (self._root / TOOLS.name).symlink_to(TOOLS)

    @contextmanager
    def mutated(self, mutation):
        path = self._root / mutation.file
        original = path.read_text()
        try:
            _write_module(path, mutation.applied_to(original))
            yield
        finally:
            _write_module(path, original)

    def run(self, node_id):
        report = self._directory / "report.xml"
        report.unlink(missing_ok=True)
        environment = {name: value for name, value in os.environ.items() if not name.startswith(OF_THE_OUTER_RUN)}
        # Otherwise a subprocess in another directory would import the checkout, through the editable install.
        environment["PYTHONPATH"] = str(self._root)
        options = ["--tb=short", f"--junitxml={report}", f"--basetemp={self._directory / 'tmp'}"]
        command = [sys.executable, "-m", "pytest", *options, node_id]
        done = subprocess.run(command, cwd=self._root, env=environment, capture_output=True, text=True, check=False)
        return _result(report, done.stdout + done.stderr)


def _write_module(path, text):
    path.write_text(text)
    # Python would keep the bytecode after a change within one second that leaves the size as it is.
    for bytecode in path.parent.glob(f"__pycache__/{path.stem}.*.pyc"):
        bytecode.unlink()


def _result(report, output):
    outcomes, messages = [], []
    for case in ElementTree.parse(report).iter("testcase") if report.exists() else ():
        problems = [child for child in case if child.tag in ("failure", "error", "skipped")]
        outcomes += [problem.tag for problem in problems] or ["passed"]
        # The attribute `message` is cut off after a few lines.
        messages += [line for problem in problems for line in (problem.text or "").splitlines() if line[:2] == "E "]
    return Result(outcomes, "\n".join(messages), output)
