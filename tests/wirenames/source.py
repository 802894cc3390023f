"""The product's modules, and the names that they have as string literals."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType

import daemon

PACKAGES = ("api", "base", "ca", "cli", "daemon", "manager", "raft", "worker")
ROOT = Path(daemon.__file__).parent.parent
OWN_NAME = re.compile(r"(com\.|io\.|X-)?shoal[\w.:/-]+", re.IGNORECASE)
"""Labels, metrics, nftables tables, HTTP headers."""
FILE_NAME = re.compile(r"[\w.-]+(/[\w.-]+)*")


@cache
def trees() -> dict[str, ast.Module]:
    files = sorted(file for package in PACKAGES for file in (ROOT / package).rglob("*.py"))
    names = (".".join(file.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__") for file in files)
    return {name: ast.parse(file.read_bytes()) for name, file in zip(names, files, strict=True)}


@cache
def modules() -> list[ModuleType]:
    return [import_module(name) for name in trees()]


@cache
def nodes(module: str) -> list[ast.AST]:
    return list(ast.walk(trees()[module]))


@cache
def literals() -> set[str]:
    """All strings and bytes in the code, including the fixed parts of f-strings."""
    values = (node.value for module in trees() for node in nodes(module) if isinstance(node, ast.Constant))
    return {
        value.decode("latin-1") if isinstance(value, bytes) else value
        for value in values
        if isinstance(value, str | bytes)
    }


def own_names() -> set[str]:
    return set(filter(OWN_NAME.fullmatch, literals()))


def file_names(excluded: tuple[str, ...]) -> Iterator[str]:
    """Each `NAME` in `directory / NAME`, if it is a literal or a constant of the module."""
    for module in modules():
        if module.__name__.startswith(excluded):
            continue
        for node in nodes(module.__name__):
            if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div):
                name = _string(node.right, module)
                if FILE_NAME.fullmatch(name) and not _beside_code(node):
                    yield name


def routes() -> Iterator[str]:
    for module in modules():
        for node in nodes(module.__name__):
            if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Route" and len(node.args) > 1:
                method, path = (_string(argument, module) for argument in node.args[:2])
                if method and path:
                    yield f"{method} {path}"


def json_keys(module: ModuleType) -> Iterator[str]:
    """For protocols of plain dicts: the keys that a module writes or reads, and the values of the key `do`."""
    for node in nodes(module.__name__):
        if isinstance(node, ast.Dict):
            for key, value in zip(node.keys, node.values, strict=True):
                if name := _string(key, module):
                    yield f"do={_string(value, module)}" if name == "do" else name
        elif isinstance(node, ast.Subscript) and (name := _string(node.slice, module)):
            yield name


def _beside_code(node: ast.AST) -> bool:
    return any(isinstance(child, ast.Name) and child.id == "__file__" for child in ast.walk(node))


def _string(node: ast.AST | None, module: ModuleType) -> str:
    value = node.value if isinstance(node, ast.Constant) else vars(module).get(getattr(node, "id", ""))
    return value if isinstance(value, str) else ""
