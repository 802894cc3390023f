"""Names the tests that failed, if `flaky.toml` allows script/test to run all of them once more: `-p tests.failures`,
with SHOAL_TEST_FAILURES=FILE. The file has one node id a line. SHOAL_TEST_COUNTS=FILE appends the numbers of passed,
failed and skipped tests to that file. A failed test is also named at once, because a stage may take an hour.

SHOAL_TEST_RETRY=NODEID selects a failed test from its file, with the earlier tests whose results it may need."""

from __future__ import annotations

import os
import tomllib
from pathlib import Path

import pytest

FLAKY = Path(__file__).with_name("flaky.toml")
DETERMINISTIC = ("tests/unit/", "tests/conformance/", "tests/transcripts/", "tests/simulation/")


class LimitExceeded(AssertionError):
    """A limit of time that a busy machine can exceed. No other failure, such as lost data, gets a second try."""


def gets_second_try(node_id: str) -> bool:
    causes = tomllib.loads(FLAKY.read_text())
    return bool(causes.get(node_id.partition("[")[0])) and not node_id.startswith(DETERMINISTIC)


def pytest_configure(config: pytest.Config) -> None:
    file = os.environ.get("SHOAL_TEST_FAILURES")
    if file and not hasattr(config, "workerinput"):  # workers of pytest-xdist report to the process that began them
        config.pluginmanager.register(Failures(Path(file), config))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call: pytest.CallInfo[None]):
    report = yield
    report.exceeded_limit = call.excinfo is not None and call.excinfo.errisinstance(LimitExceeded)
    return report


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """A test may use what an earlier one left in a daemon or lab that they share. Alone, it would always fail."""
    if not (name := os.environ.get("SHOAL_TEST_RETRY")):
        return
    names = [item.nodeid for item in items]
    if name not in names:
        raise pytest.UsageError(f"cannot retry {name}: no such test")
    *earlier, failed = items[: names.index(name) + 1]
    items[:] = [item for item in earlier if _share_state(item, failed)] + [failed]


def _share_state(one: pytest.Function, other: pytest.Function) -> bool:
    """Whether two tests of a file run in the same stage, with the same fixture of module scope."""
    same_stage = _stage_markers(one) == _stage_markers(other)
    return same_stage and not _module_fixtures(one).isdisjoint(_module_fixtures(other))


def _stage_markers(item: pytest.Function) -> set[str]:
    return {marker.name for marker in item.iter_markers()} & {"thorough", "timed"}


def _module_fixtures(item: pytest.Function) -> set[str]:
    return {name for name, found in item._fixtureinfo.name2fixturedefs.items() if found[-1].scope == "module"}


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    file = os.environ.get("SHOAL_TEST_COUNTS")
    if file and not hasattr(config, "workerinput"):

        def tests(*outcomes: str) -> set[str]:
            return {report.nodeid for outcome in outcomes for report in terminalreporter.stats.get(outcome, ())}

        failed = tests("failed", "error")
        with open(file, "a") as counts:
            counts.write(f"{len(tests('passed', 'xfailed') - failed)} {len(failed)} {len(tests('skipped'))}\n")


class Failures:
    """Writes the file only after a session in which every test ran: a second try of the failed tests says nothing
    about tests that had no first."""

    def __init__(self, file: Path, config: pytest.Config) -> None:
        self._file = file
        self._config = config
        self._reported: set[str] = set()
        self._failed: dict[str, None] = {}
        self._unreadable = False
        self._only_limits = True

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._unreadable |= report.failed

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Set-up, test and tear-down are reported each by itself."""
        self._reported.add(report.nodeid)
        if report.failed:
            self._failed[report.nodeid] = None
            self._only_limits &= getattr(report, "exceeded_limit", False)  # a crashed worker's report lacks it
            self._config.get_terminal_writer().write(f"\nfailed in {report.when}: {report.nodeid}\n", flush=True)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        is_complete = not self._unreadable and len(self._reported) == session.testscollected
        if is_complete and self._only_limits and all(map(gets_second_try, self._failed)):
            self._file.write_text("".join(f"{test}\n" for test in self._failed))
