"""A replica never leaves the node with its files."""

import pytest

from tests.simulation.system import writercases
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", writercases.CASES)
def test_scenario_with_writers(case):
    done = play(writercases, case)
    assert done.returncode == 0, done.stdout + done.stderr
