"""Comments and docstrings name only files, modules and members that exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PACKAGES = ("api", "base", "ca", "cli", "daemon", "lab", "manager", "raft", "worker")
_REFERENCE = re.compile(r"(?<![\w/.{}*$-])((?:\.\./)*\w[\w/]*\.py)\b")
_PROSE = re.compile(r'""".*?"""|#[^\n]*', re.DOTALL)
_DOTTED = re.compile(rf"`((?:{'|'.join(PACKAGES)})(?:\.\w+)+)`")
SOURCES = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]


def find_references(pattern):
    for path in SOURCES:
        for prose in _PROSE.findall(path.read_text()):
            yield from ((path.relative_to(ROOT), name) for name in pattern.findall(prose))


def exists(dotted):
    path, parts = ROOT, dotted.split(".")
    while parts and (path / parts[0]).is_dir():
        path /= parts.pop(0)
    if not parts:
        return True
    module, members = path / f"{parts[0]}.py", parts[1:]
    if not module.is_file():
        module, members = path / "__init__.py", parts
    return all(re.search(rf"\b{member}\b", module.read_text()) for member in members)


def test_each_named_module_and_member_exists():
    suffixes = (".db", ".json", ".pem", ".py")  # `daemon.json` and `raft.db` are files
    found = [(path, name) for path, name in find_references(_DOTTED) if not name.endswith(suffixes)]
    missing = [f"{path}: {name}" for path, name in found if not exists(name)]
    assert not missing, "\n".join(missing)


def test_each_named_file_exists():
    others = [path for directory in ("benchmarks", "script", "tests") for path in (ROOT / directory).rglob("*.py")]
    # A reference may leave out the directories that its reader knows.
    endings = {
        "/".join(path.parts[start:])
        for path in (*SOURCES, *others, *ROOT.glob("*.py"))
        for start in range(len(ROOT.parts), len(path.parts))
    }
    missing = [
        f"{path}: {name}" for path, name in find_references(_REFERENCE) if name.replace("../", "") not in endings
    ]
    assert not missing, "\n".join(missing)
