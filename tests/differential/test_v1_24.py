"""API 1.24: every scenario comes to the same on shoald and on dockerd 20.10, but for the differences that are meant."""

from __future__ import annotations

import pytest

from tests.differential.conftest import Oracle, each_of
from tests.differential.engines import FIRST as AGE
from tests.differential.scenario import Scenario

pytestmark = pytest.mark.thorough


@pytest.mark.parametrize("scenario", each_of(AGE))
def test_scenario(scenario: Scenario, judge: Oracle) -> None:
    judge(scenario)
