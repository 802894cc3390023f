"""A label's name stands once in the source, so that a search for the constant finds each rule that depends on it."""

from __future__ import annotations

import re
from collections import defaultdict

from lab.paths import ROOT

PACKAGES = ("api", "base", "ca", "cli", "daemon", "manager", "raft", "worker")
DEFINITION = re.compile(r'^\w+(?:: Final)? = "((?:shoal|com\.docker\.stack)\.[a-z.-]+)"$', re.MULTILINE)


def test_no_label_is_defined_twice_or_spelled_out_beside_its_shared_definition():
    sources = {path: path.read_text() for package in PACKAGES for path in (ROOT / package).rglob("*.py")}
    shared = DEFINITION.findall(sources[ROOT / "api/types/labels.py"])
    assert "shoal.backup" in shared
    files = defaultdict(list)
    for path, text in sources.items():
        names = {*DEFINITION.findall(text), *(name for name in shared if f'"{name}"' in text)}
        for name in names:
            files[name].append(str(path.relative_to(ROOT)))
    assert {name: paths for name, paths in files.items() if len(paths) > 1} == {}
