"""API 1.51: what came after 1.44 comes to the same on shoald and on dockerd 28, but for differences that are meant."""

import pytest

from lab.paths import LabError, newest
from tests.differential.conftest import Oracle, each_of
from tests.differential.engines import NEWEST as AGE
from tests.differential.scenario import Scenario


@pytest.fixture(scope="module", autouse=True)
def _engine() -> None:
    """It comes from Debian's unstable release, which moves on."""
    try:
        newest("dockerd")
    except LabError as error:
        pytest.skip(f"there is no dockerd 28 to compare with: {error}")


@pytest.mark.parametrize("scenario", each_of(AGE))
def test_scenario_gives_the_same_results_as_dockerd(scenario: Scenario, judge: Oracle) -> None:
    judge(scenario)
