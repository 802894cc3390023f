"""`shoal stop` pauses services, and only `shoal start` resumes them."""

import pytest

from tests.simulation.system import scenario, stopcases
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", stopcases.CASES)
def test_scenario_with_a_stop(case):
    done = play(stopcases, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", [90_003, 90_022])
def test_stops_beside_deployments_drains_and_a_new_leader(seed):
    assert "stop_and_start" in dict(scenario.draw(seed))
    done = simulate("--seed", str(seed))
    assert done.returncode == 0, done.stdout + done.stderr
