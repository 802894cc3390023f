"""No container gets a local value, or one that the swarm does not keep."""

import pytest

from tests.simulation.system import values
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", values.CASES)
def test_stored_values_stay(case):
    done = play(values, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_the_step_keeps_every_guarantee(seed):
    done = simulate("--seed", str(seed), "--steps", f"stored_values:{seed}", "rollback:1", "deploy:1", "--output")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "shoal env set" in done.stdout
