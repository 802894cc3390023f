"""The site says beforehand what a restore would not bring back, and only one swarm is the site."""

import pytest

from tests.simulation.system import restores
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", ["1", "own_copies_need_their_nodes", "old_hosts_return"])
def test_restore_scenario(case):
    done = play(restores, case)
    assert done.returncode == 0, done.stdout + done.stderr
