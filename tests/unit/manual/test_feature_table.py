"""The table of features in docs/TESTING.md names only tests of the default run."""

from __future__ import annotations

import ast
import re

import pytest

from lab.paths import ROOT

TABLE = (ROOT / "docs/TESTING.md").read_text().partition("## Features and their default tests")[2].partition("\n## ")[0]
DEFAULT_STAGES = ("unit/", "simulation/", "site/", "integration/", "e2e/", "differential/")


def test_every_row_names_a_test() -> None:
    rows = [line for line in TABLE.splitlines() if line.startswith("| ")][1:]
    assert rows
    assert [row for row in rows if not re.search(r"`\S+\.py::test_\w+`", row)] == []


@pytest.mark.parametrize(("file", "name"), re.findall(r"`(\S+\.py)::(\w+)`", TABLE))
def test_the_test_exists_and_runs_by_default(file: str, name: str) -> None:
    assert file.startswith(DEFAULT_STAGES)
    module = ast.parse((ROOT / "tests" / file).read_text())
    (test,) = (each for each in module.body if getattr(each, "name", "") == name)
    marks = [ast.unparse(each) for each in test.decorator_list if "parametrize" not in ast.unparse(each)]
    marks += [text for each in module.body if (text := ast.unparse(each)).startswith("pytestmark")]
    assert [mark for mark in marks if re.search(r"mark\.(thorough|skip\b|xfail|skipif.*LONG)", mark)] == []
