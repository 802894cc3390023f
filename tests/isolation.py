"""Keeps a test on real hosts from failing because of a busy machine, or of the test before it."""

import os
from collections.abc import Generator

import pytest

LONG_HEARTBEAT = "20s"
"""A node is down after three periods. No slow restart takes a minute, and a lost node is still found within the
common deadline. The marker `heartbeat` shortens it for tests that lose a node, or wait for what heartbeats report."""
_FAILED = pytest.StashKey[bool]()


def _heartbeat(item: pytest.Item) -> str:
    """Empty for the product's default, with which the site test measures outages."""
    if not item.nodeid.startswith("tests/e2e/"):
        return ""
    marker = item.get_closest_marker("heartbeat")
    return marker.args[0] if marker else LONG_HEARTBEAT


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    os.environ["SHOAL_LAB_HEARTBEAT"] = _heartbeat(item)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
    return report


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    """Ends the shared labs and daemons unless they suit the next test, which then gets new ones.

    A failed test leaves them in any state. A running swarm's heartbeat is not changed, because each node would keep
    its old period until its next heartbeat.
    """
    is_reusable = False
    try:
        yield
        is_reusable = _FAILED not in item.stash and _heartbeat(nextitem or item) == _heartbeat(item)
    finally:
        if not is_reusable and item.nodeid.startswith(("tests/e2e/", "tests/integration/")):
            item.session._setupstate.teardown_exact(None)  # pytest has no public call that ends fixtures early
