"""Every command asks the record about data: failovers, restores and scaling, and drawn pairs of files."""

import pytest

from tests.simulation.system import datacopies, datapairs
from tests.simulation.system.processes import play


@pytest.mark.parametrize("case", datacopies.CASES)
def test_scenario_with_copies_of_data(case):
    result = play(datacopies, case)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("number", range(12))
def test_copies_of_data_across_a_pair_of_compose_files(number):
    result = play(datapairs, str(number))
    assert result.returncode == 0, result.stdout + result.stderr
