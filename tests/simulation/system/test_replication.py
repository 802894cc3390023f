"""A service whose replicas are copies of each other keeps its majority, and is backed up and restored as one."""

from __future__ import annotations

import pytest

from tests.simulation.system import lostmembers, replication
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", replication.CASES)
def test_replicated_service_scenario(case):
    done = play(replication, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("case", lostmembers.CASES)
def test_scenario_with_lost_members(case):
    done = play(lostmembers, case)
    assert done.returncode == 0, done.stdout + done.stderr
