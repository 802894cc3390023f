"""A deployment, its restore and a rollback keep what a second client has changed since their plan."""

import pytest

from tests.simulation.system import secondclient
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", secondclient.CASES)
def test_a_protection_that_is_added_after_the_plan_stays(case):
    done = play(secondclient, case)
    assert done.returncode == 0, done.stdout + done.stderr
