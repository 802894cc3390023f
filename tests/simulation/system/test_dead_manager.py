"""Once its services are sent, a deployment goes on through another manager of its context."""

import pytest

from tests.simulation.system import deadmanager
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", deadmanager.CASES)
def test_a_deployment_whose_manager_is_powered_off_ends_with_the_true_result(case):
    done = play(deadmanager, case)
    assert done.returncode == 0, done.stdout + done.stderr
