"""The commands and alerts say which version is live."""

import pytest

from tests.simulation.system import versions
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", versions.CASES)
def test_the_live_version_is_reported(case):
    done = play(versions, case)
    assert done.returncode == 0, done.stdout + done.stderr
