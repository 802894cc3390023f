"""Visitors get no response from a new version that responds worse than the old one."""

import pytest

from tests.simulation.system import heldtasks
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", heldtasks.CASES)
def test_scenario_with_a_held_task(case):
    done = play(heldtasks, case)
    assert done.returncode == 0, done.stdout + done.stderr
