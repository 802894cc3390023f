"""A routed service with one replica and a volume fails no request when its task is replaced."""

import pytest

from tests.simulation.system import scenario, waitcases, waitsteps
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", waitcases.CASES)
def test_scenario_with_requests_that_wait(case):
    done = play(waitcases, case)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_checker_finds_a_proxy_that_lets_no_request_wait():
    done = play(waitcases, waitcases.without_holds.__name__)
    assert done.stdout.startswith(f"{waitsteps.GUARANTEE}: a request for "), done.stdout + done.stderr


@pytest.mark.parametrize("seed", [110_002])
def test_requests_wait_beside_access_rules_stops_and_a_new_leader(seed):
    assert "visit_during_change" in dict(scenario.draw(seed))
    done = simulate("--seed", str(seed))
    assert done.returncode == 0, done.stdout + done.stderr
