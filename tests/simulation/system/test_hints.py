"""The hints of alerts work as they are written, and their times are true."""

import pytest

from tests.simulation.system import hints
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", hints.CASES)
def test_following_a_hint_solves_the_problem(case):
    done = play(hints, case)
    assert done.returncode == 0, done.stdout + done.stderr
