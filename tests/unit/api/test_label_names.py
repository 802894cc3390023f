"""A label's name stands once in the source, so that a search for the constant finds each rule that depends on it."""

import re
from collections import defaultdict

from lab.paths import ROOT

PACKAGES = ("api", "base", "ca", "cli", "daemon", "manager", "raft", "worker")
DEFINITION = re.compile(r'^\w+(?:: Final)? = "((?:shoal|com\.docker\.(?:stack|swarm))\.[a-z.-]*[a-z])"$', re.MULTILINE)
LIST_OF_NAMES = ROOT / "manager/labels/names.py"
"""It also names the labels of packages that it may not import. Another test checks that it is complete."""


def test_no_label_is_defined_twice_or_spelled_out_beside_its_definition():
    sources = {path: path.read_text() for package in PACKAGES for path in (ROOT / package).rglob("*.py")}
    del sources[LIST_OF_NAMES]
    defined = {name for text in sources.values() for name in DEFINITION.findall(text)}
    assert {"shoal.backup", "com.docker.swarm.task.id"} <= defined
    files = defaultdict(list)
    for path, text in sources.items():
        for name in defined:
            if f'"{name}"' in text:
                files[name].append(str(path.relative_to(ROOT)))
    assert {name: paths for name, paths in files.items() if len(paths) > 1} == {}
