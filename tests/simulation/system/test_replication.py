"""A service whose replicas are copies of each other keeps its majority, and is backed up and restored as one."""

import pytest

from tests.simulation.system import lostmembers, outdatedmembers, replication
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", replication.CASES)
def test_replicated_service_scenario(case):
    done = play(replication, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("case", lostmembers.CASES)
def test_scenario_with_lost_members(case):
    done = play(lostmembers, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("case", outdatedmembers.CASES)
def test_scenario_with_outdated_members(case):
    done = play(outdatedmembers, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", [30000, 30015])
def test_random_sequences_keep_the_data_of_the_members(seed):
    done = simulate(f"--seed={seed}", "--output")
    assert done.returncode == 0, done.stdout + done.stderr
