"""A renamed service serves until its successor is healthy, and an outage that a rename causes is reported."""

import pytest

from tests.simulation.system import renames
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", renames.CASES)
def test_rename_scenario(case):
    done = play(renames, case)
    assert done.returncode == 0, done.stdout + done.stderr
