"""The rules of `script/test --changed`."""

from __future__ import annotations

import subprocess
from fnmatch import filter as matching

from tests import changed


def test_every_pattern_matches_a_file_and_every_on_request_test_has_a_rule() -> None:
    files = subprocess.run(["git", "ls-files"], cwd=changed.ROOT, capture_output=True, text=True).stdout.split()
    tests = set(changed.on_request())
    assert [each for sources in changed.RULES for each in sources.split() if files and not matching(files, each)] == []
    found = {each: matching(tests, each) for patterns in changed.RULES.values() for each in patterns.split()}
    assert [pattern for pattern, names in found.items() if not names] == []
    assert tests - {name for names in found.values() for name in names} == set()


def test_a_change_selects_tests_in_their_stages() -> None:
    assert changed.selected(["docs/https.md"]) == []
    selected = changed.selected(["manager/httpproxy/loop.py"])
    assert {("thorough", "tests/e2e/networking/test_acme.py"), ("site-full", "tests/site/test_site.py")} <= set(
        selected
    )
    assert ("thorough", "tests/integration/swarm/test_deploy.py") in changed.selected(["tests/support/deploy.py"])
    assert changed.selected(["tests/kernel/test_esp.py"]) == [("kernel", "tests/kernel/test_esp.py")]
