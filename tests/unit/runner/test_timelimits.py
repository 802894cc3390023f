"""Only timed tests have time limits of their own."""

import pytest

from tests.runner.catalog import ROOT
from tests.runner.timelimits import private_limits

ON_REAL_HOSTS = (
    "e2e/**/*.py",
    "integration/**/*.py",
    "site/*.py",
    "support/*.py",
    "differential/test_*.py",
    "browser.py",
)


def test_tests_on_real_hosts_use_the_common_deadline():
    files = [file for pattern in ON_REAL_HOSTS for file in (ROOT / "tests").glob(pattern)]
    found = [f"{file.relative_to(ROOT)}:{limit.lineno}" for file in files for limit in private_limits(file.read_text())]
    assert found == [], "use DEADLINE_S, or mark the test as timed (tests/runner/timelimits.py)"


@pytest.mark.parametrize(
    "source",
    [
        "until(ready, timeout_s=30)",
        "SHORT_S = 30\nrun(command, timeout=SHORT_S)",
        "process.wait(10)",
        "end = time.monotonic() + 20",
        "def wait(what, timeout_s=60, *, interval_s): ...",
        "stop(timeout=5)  # duration: a grace period\nuntil(ready, timeout_s=30)",
    ],
)
def test_a_private_limit_is_found(source):
    assert [limit.lineno for limit in private_limits(source)] == [len(source.splitlines())]


@pytest.mark.parametrize(
    "source",
    [
        "until(ready, timeout_s=300, interval_s=2)",
        "until(ready, timeout_s=DEADLINE_S)",
        "stop.wait(0.05)",
        "@pytest.mark.timed\ndef test(): until(ready, timeout_s=5)",
        "pytestmark = [pytest.mark.timed]\nuntil(ready, timeout_s=5)",
        "# duration: a grace period\nstop(timeout=5)",
    ],
)
def test_numbers_that_are_not_private_time_limits_are_allowed(source):
    assert private_limits(source) == []
