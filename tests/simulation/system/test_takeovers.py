"""The leader gives the verdict of a deployment whose client has gone, and leaves a healthy one in place."""

import pytest

from tests.simulation.system import takeovers
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", takeovers.CASES)
def test_an_abandoned_deployment_gets_the_expected_verdict(case):
    done = play(takeovers, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", ["23001", "23002"])
def test_a_client_or_its_manager_may_be_killed_at_any_request(seed):
    steps = [f"abandoned_deployment:{seed}{number}" for number in range(4)]
    done = simulate("--seed", seed, "--steps", *steps, "--output")
    assert done.returncode == 0, done.stdout + done.stderr
