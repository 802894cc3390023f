"""Commands that delete or replace data ask a person, leave scripts alone, and name the way back."""

import pytest

from tests.simulation.system import questions
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", questions.CASES)
def test_a_command_that_deletes_or_replaces_data(case):
    result = play(questions, case)
    assert result.returncode == 0, result.stdout + result.stderr
