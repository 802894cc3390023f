"""The test functions of the checkout, read from their source: pytest needs a minute to collect all of them."""

import ast
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from tests.runner.timelimits import is_timed

ROOT = Path(__file__).parents[2]
_DEFINITION = re.compile(r"^(?:def |async def |class )?((?:test_|Test)\w*)(?:[(:]| = )", re.MULTILINE)


class Function(NamedTuple):
    """A test function with all its parameters, or a class of tests."""

    id: str
    timed: bool = False


def files() -> list[Path]:
    """By both of pytest's default patterns."""
    return sorted({*ROOT.glob("tests/**/test_*.py"), *ROOT.glob("tests/**/*_test.py")})


def read() -> list[Function]:
    return [function for path in files() for function in of_file(path)]


def of_file(path: Path) -> list[Function]:
    source, timed = path.read_text(), set[str]()
    names = list(dict.fromkeys(_DEFINITION.findall(source)))
    if "mark.timed" in source:  # parsing every file would take seconds
        for node in ast.parse(source).body:
            match node:
                case ast.FunctionDef() | ast.AsyncFunctionDef() if any(map(is_timed, node.decorator_list)):
                    timed.add(node.name)
                case ast.Assign(targets=[ast.Name("pytestmark")]) if is_timed(node.value):
                    timed.update(names)
    return [Function(f"{path.relative_to(ROOT)}::{name}", name in timed) for name in names]


def file_of(test: str) -> str:
    return test.partition("::")[0]


def function_of(test: str) -> str:
    return "::".join(test.partition("[")[0].split("::")[:2])


def directory_of(test: str) -> str:
    """The directory in `tests/`."""
    return test.split("/")[1]


def matches(test: str, patterns: Iterable[str]) -> bool:
    """A pattern is a directory, a file, a function, or a function with one parameter."""
    return any(
        test.startswith(pattern) and test[len(pattern) : len(pattern) + 1] in ("", "/", ":", "[")
        for pattern in patterns
    )
