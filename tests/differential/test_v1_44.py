"""API 1.44: every scenario comes to the same on shoald and on dockerd 26, but for the differences that are meant."""

import pytest

from tests.differential.conftest import Oracle, each_of
from tests.differential.engines import AGE_1_44 as AGE
from tests.differential.scenario import Scenario


@pytest.mark.parametrize("scenario", each_of(AGE))
def test_scenario_gives_the_same_results_as_dockerd(scenario: Scenario, judge: Oracle) -> None:
    judge(scenario)
