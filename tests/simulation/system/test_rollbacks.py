"""A rollback or a restart runs only what the user expects."""

import pytest

from tests.simulation.system import rollbacks
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", rollbacks.CASES)
def test_rollback_scenarios_end_on_the_expected_image_builds(case):
    done = play(rollbacks, case)
    assert done.returncode == 0, done.stdout + done.stderr
