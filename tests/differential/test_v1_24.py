"""API 1.24: every scenario comes to the same on shoald and on dockerd 20.10, but for the differences that are meant."""

import pytest

from tests.differential.conftest import Oracle, each_of
from tests.differential.engines import FIRST as AGE
from tests.differential.scenario import Scenario

# Both engines play all scenarios in the background, and a test may wait for most of them.
pytestmark = pytest.mark.timeout(1800)


@pytest.mark.parametrize("scenario", each_of(AGE))
def test_scenario_gives_the_same_results_as_dockerd(scenario: Scenario, judge: Oracle) -> None:
    judge(scenario)
