"""The judge of an age's scenarios, which the engines play in the background while the first are judged."""

import os
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.differential import scenario
from tests.differential.engines import FIRST, Age
from tests.differential.oracle import judging
from tests.differential.scenario import Scenario

RUN = os.environ.get("SHOAL_TEST_RUN", f"t{os.getpid()}")
"""Names this run's labs; script/test removes the labs that a killed run has left."""
if "PYTEST_XDIST_WORKER" in os.environ:  # the two ages may play at the same time
    RUN += f"-{os.environ['PYTEST_XDIST_WORKER']}"
REWRITE = bool(os.environ.get("SHOAL_REWRITE"))
"""Have dockerd 26 and 28 play everything, and record what it says."""

Oracle = Callable[[Scenario], None]


def each_of(age: Age) -> list[Any]:
    """The age's scenarios as parameters, each with the promises that it proves."""
    return [
        pytest.param(case, id=case.id, marks=[pytest.mark.promise(*case.promises)] if case.promises else [])
        for case in scenario.load(age.scenarios)
    ]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if "/differential/" in str(item.path):
            item.add_marker(pytest.mark.e2e)
            item.add_marker(pytest.mark.root)


_STALE = "known differences that no longer show: take them out of the scenarios"
_HASTY = "dockerd said something else the first time: let these scenarios wait for it, or record anew"
_NOTES = pytest.StashKey[dict[str, list[str]]]()
"""Lines for the authors of scenarios, by title."""


def pytest_sessionfinish(session: pytest.Session) -> None:
    """A worker of pytest-xdist sends its notes to the process that prints the summary."""
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["differential"] = session.config.stash.get(_NOTES, {})


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    notes = node.config.stash.setdefault(_NOTES, {})
    for title, lines in getattr(node, "workeroutput", {}).get("differential", {}).items():
        notes.setdefault(title, []).extend(lines)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    for title, lines in config.stash.get(_NOTES, {}).items():
        if lines:
            terminalreporter.section(title)
            for line in lines:
                terminalreporter.write_line(line)


@pytest.fixture(scope="module")
def judge(request: pytest.FixtureRequest) -> Iterator[Oracle]:
    """Fails a test where the engines differ in its scenario. A module's `AGE` says which engines; they play all of the
    module's scenarios that were collected."""
    age: Age = request.module.AGE
    here = [item for item in request.session.items if item.path == request.path and hasattr(item, "callspec")]
    chosen = [each for item in here if isinstance(each := item.callspec.params.get("scenario"), Scenario)]
    notes = request.config.stash.setdefault(_NOTES, {})
    stale, hasty = notes.setdefault(_STALE, []), notes.setdefault(_HASTY, [])
    live = REWRITE or age is FIRST
    with judging(f"{RUN}-diff", age, chosen, live=live) as judge:

        def decide(scenario: Scenario) -> None:
            verdict = judge.verdict(scenario)
            steps = "\n".join(f"  {number}: {step.command}" for number, step in enumerate(scenario.steps, 1))
            assert not verdict.bugs, f"{scenario.id}\n{steps}\n" + "\n".join(map(str, verdict.bugs))
            # That a difference has gone is good news for whoever repaired it, and no reason to fail.
            stale.extend(
                f"{scenario.id}: {known_difference.kind.value} {known_difference.place} -- {known_difference.reason}"
                for known_difference in verdict.stale
            )
            if verdict.open:
                pytest.xfail("; ".join(difference.reason for difference in verdict.open))

        yield decide
        hasty += judge.hasty
        if REWRITE and age is not FIRST:
            judge.record()
