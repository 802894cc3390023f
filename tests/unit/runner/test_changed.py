"""Which test files belong to changed files."""

from fnmatch import filter as matching

import pytest

from tests.runner import catalog, changed
from tests.runner.__main__ import read_suite


def test_every_pattern_matches_a_file():
    try:
        files = changed.git("ls-files", "--cached", "--others", "--exclude-standard").split()
    except changed.GitError as error:
        pytest.skip(str(error))
    patterns = [pattern for sources in changed.RULES for pattern in sources.split()]
    patterns += [f"tests/{pattern}" for tests in changed.RULES.values() for pattern in tests.split()]
    assert [pattern for pattern in patterns if not matching(files, pattern)] == []


def test_every_file_outside_the_default_run_has_a_rule():
    suite = read_suite()
    jobs = [*suite.rotating, *suite.virtual_machines]
    files = {catalog.file_of(function) for job in jobs for function in job.functions}
    for tests in changed.RULES.values():
        for pattern in tests.split():
            files -= set(matching(files, f"tests/{pattern}"))
    assert sorted(files) == []


@pytest.mark.parametrize(
    ("change", "test"),
    [
        pytest.param("manager/httpproxy/loop.py", "tests/e2e/networking/test_acme.py", id="a rule"),
        pytest.param("tests/support/deploy.py", "tests/integration/swarm/test_deploy.py", id="an import"),
        pytest.param("tests/site/results.py", "tests/site/test_site.py", id="an import from a package"),
        pytest.param("tests/e2e/conftest.py", "tests/e2e/volumes/test_volumes.py", id="fixtures"),
        pytest.param("tests/kernel/test_esp.py", "tests/kernel/test_esp.py", id="itself"),
    ],
)
def test_a_change_selects_a_test(change, test):
    found = changed.related([change])
    assert test in found
    assert "tests/integration/builds/test_buildx.py" not in found


def test_a_page_of_the_manual_selects_nothing():
    assert changed.related(["docs/https.md"]) == set()
