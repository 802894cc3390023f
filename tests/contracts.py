"""The import contract of pure modules, for `.importlinter`."""

import ast
import importlib.util
import re
from pathlib import Path
from typing import Any

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output

_PURE = re.compile(r"\bPure\b(?!,? but)")


class PureModules(Contract):
    """A module is pure if its docstring, or that of a package above it, says "Pure". ("Pure but for ..." is not.)

    Options:
        forbidden_modules: what no pure module imports itself. Modules that it imports may.
    """

    type_name = "pure"
    forbidden_modules = fields.SetField(subfield=fields.StringField())

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:
        forbidden: set[str] = self.forbidden_modules  # type: ignore[assignment]
        own = {name for name in graph.modules if not graph.is_module_squashed(name)}
        says = {name for name in own if _PURE.search(docstring(name))}
        pure = {name for name in own if any(name == word or name.startswith(f"{word}.") for word in says)}
        found = sorted(
            (name, imported)
            for name in pure
            for imported in graph.find_modules_directly_imported_by(name)
            if imported in forbidden
        )
        return ContractCheck(kept=not found, metadata={"found": found})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for name, imported in check.metadata["found"]:
            output.print_error(f"{name} calls itself pure and imports {imported}")


def docstring(module: str) -> str:
    """Read from the source: nothing is imported."""
    spec: Any = importlib.util.find_spec(module.partition(".")[0])
    path = Path(spec.origin).parent.joinpath(*module.split(".")[1:])
    source = path.with_suffix(".py") if path.with_suffix(".py").is_file() else path / "__init__.py"
    return ast.get_docstring(ast.parse(source.read_text())) or ""
