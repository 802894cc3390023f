"""A service without `restart` that exits with 0 during its first deployment has completed."""

import pytest

from tests.simulation.system import completions
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", completions.CASES)
def test_completion(case):
    done = play(completions, case)
    assert done.returncode == 0, done.stdout + done.stderr
