"""A distant client waits for each round trip, so their number is pinned, and hardly grows with the stack."""

import pytest

from tests.simulation.system import roundtrips
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", roundtrips.CASES)
def test_deployments_make_the_expected_round_trips(case):
    done = play(roundtrips, case)
    assert done.returncode == 0, done.stdout + done.stderr
