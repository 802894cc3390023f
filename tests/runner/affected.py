"""The unit tests that a contributor's change can affect, by the import graph."""

import re
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

import grimp

from cli.commands import COMMANDS
from tests.runner.catalog import ROOT

BASES = ("origin/main", "main", "HEAD")
"""The change is what the working tree has beyond its common ancestor with the first of these that exists."""
SOURCE_READERS = ("tests/unit/manual/", "tests/unit/release/test_stability.py", "tests/unit/release/test_wire_names.py")
"""These tests read the whole source, so any change can affect them."""


def list_changed_files(root: Path = ROOT) -> list[str]:
    """With uncommitted and untracked files."""

    def git(*words: str) -> str:
        return subprocess.run(["git", *words], cwd=root, capture_output=True, text=True, check=False).stdout

    base = next(commit for name in BASES if (commit := git("merge-base", "HEAD", name).strip()))
    changed = git("diff", "-z", "--name-only", "--no-renames", base)
    untracked = git("ls-files", "-z", "--others", "--exclude-standard")
    return sorted(filter(None, (changed + untracked).split("\0")))


def find_affected_files(changed: Iterable[str], root: Path = ROOT) -> set[str]:
    """The modules that import a changed one, also through others, as paths. `root` must be on the import path."""
    packages = [path.parent.name for path in root.glob("*/__init__.py")]
    graph = grimp.build_graph(*packages, exclude_type_checking_imports=True, cache_dir=None)
    if "cli.commands" in graph.modules:  # it loads each command by its name
        for command in COMMANDS.values():
            graph.add_import(importer="cli.commands", imported=f"cli.{command.entry_point.partition(':')[0]}")
    files = {module: _path_of(module, root) for module in graph.modules}
    affected: set[str] = set()
    for module in _find_changed_modules(changed, files, root):
        if module not in affected:
            affected |= {module, *graph.find_downstream_modules(module)}
    # A test uses the fixtures of its directories without an import. The top one imports most of the product on demand.
    for module in [module for module in affected if module.endswith(".conftest") and module != "tests.conftest"]:
        affected |= graph.find_descendants(module.removesuffix(".conftest"))
    return {file for module, file in files.items() if module in affected or file.startswith(SOURCE_READERS)}


def _find_changed_modules(changed: Iterable[str], files: dict[str, str], root: Path) -> Iterator[str]:
    modules = {file: module for module, file in files.items()}
    names = set()
    for file in changed:
        path = PurePosixPath(file)
        if path.name in ("__init__.py", "conftest.py"):  # every module below it runs this one first
            yield from (module for other, module in modules.items() if other.startswith(f"{path.parent}/"))
        elif file in modules:
            yield modules[file]
        else:
            # A page of the manual, a script or data: its readers name it, or a directory that is no package.
            directories = (parent for parent in path.parents[:-1] if f"{parent}/__init__.py" not in modules)
            names |= {path.name, *(directory.name for directory in directories)}
    if names:
        mention = re.compile(f'["/](?:{"|".join(map(re.escape, names))})(?:"|/\\*)')
        yield from (module for module, file in files.items() if mention.search((root / file).read_text()))


def _path_of(module: str, root: Path) -> str:
    path = module.replace(".", "/")
    return f"{path}/__init__.py" if (root / path / "__init__.py").exists() else f"{path}.py"
