"""No rollback opens a route, ends backups or takes a host name in silence."""

import pytest

from tests.simulation.system import safeguards
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", safeguards.CASES)
def test_scenario_with_safeguards(case):
    done = play(safeguards, case)
    assert done.returncode == 0, done.stdout + done.stderr
