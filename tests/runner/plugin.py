"""The runner's side in pytest: selects the tests of a job, and reports the outcome and cost of each."""

import json
from collections.abc import Generator
from pathlib import Path

import pytest

from tests.failures import LimitExceeded
from tests.runner import catalog, tiers
from tests.runner.cpuclock import CpuClock


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--job", type=Path, help="a directory with selection.json, which gets reports.jsonl")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Reporter(config.getoption("job") / "reports.jsonl"))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    listed = tiers.read()
    _check_catalog(items)
    _check_tiers(items, listed)
    selection = json.loads((config.getoption("job") / "selection.json").read_text())
    functions = set(selection["functions"])
    items[:] = [
        item
        for item in items
        if catalog.function_of(item.nodeid) in functions and selection["tier"] in (None, listed.of_test(item.nodeid))
    ]


def pytest_sessionfinish(session: pytest.Session) -> None:
    """A test can end the process with any status, so the status alone does not say that the session has ended."""
    (session.config.getoption("job") / "finished").touch()


def _check_catalog(items: list[pytest.Item]) -> None:
    """A test that the runner does not see in the source would never run."""
    known = {function for path in {item.path for item in items} for function in catalog.of_file(path)}
    for item in items:
        if (catalog.function_of(item.nodeid), item.get_closest_marker("timed") is not None) not in known:
            raise pytest.UsageError(f"{item.nodeid}: define a test in its own file, and mark whole functions as timed")


def _check_tiers(items: list[pytest.Item], listed: tiers.Tiers) -> None:
    """A renamed test or parameter would silently leave the default run."""
    files = {catalog.file_of(item.nodeid) for item in items}
    for pattern in listed.default:
        if catalog.file_of(pattern) in files and not any(catalog.matches(item.nodeid, [pattern]) for item in items):
            raise pytest.UsageError(f"tests/tiers.toml names {pattern}, which does not exist")


class Reporter:
    """Writes a line for the setup, the call and the teardown of each test."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._clock = CpuClock()
        self._counted_s = 0.0

    def pytest_collection_finish(self) -> None:
        self._counted_s = self._clock.seconds()

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        outcome: str = report.outcome
        if report.failed and call.excinfo is not None and call.excinfo.errisinstance(LimitExceeded):
            outcome = "late"
        elif report.skipped and hasattr(report, "wasxfail"):
            outcome = "passed"
        before_s, self._counted_s = self._counted_s, self._clock.seconds()
        with self._file.open("a") as file:
            print(json.dumps([report.nodeid, outcome, self._counted_s - before_s, call.duration]), file=file)
        return report
