"""A node that has no manager restarts crashed containers in place."""

import pytest

from tests.simulation.system import lostquorum
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", lostquorum.CASES)
def test_scenario_without_a_quorum(case):
    done = play(lostquorum, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", [23000, 23001, 23002])
def test_a_lasting_loss_of_the_quorum_keeps_every_guarantee(seed):
    done = simulate("--seed", str(seed), "--steps", f"lasting_loss_of_quorum:{seed}", "--output")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "is killed" in done.stdout
