"""One deployment can give a published port or a host name to another service of the stack."""

import pytest

from tests.simulation.system import moves
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", moves.CASES)
def test_move(case):
    done = play(moves, case)
    assert done.returncode == 0, done.stdout + done.stderr
