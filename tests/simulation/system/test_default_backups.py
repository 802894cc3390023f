"""One `shoal site set` backs up the whole site."""

import pytest

from tests.simulation.system import backupcases, defaultbackups
from tests.simulation.system.processes import play, simulate


@pytest.mark.parametrize("case", backupcases.CASES)
def test_default_backup_scenario(case):
    done = play(backupcases, case)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("seed", [70_001, 70_006])
def test_default_backups_beside_renames_moves_and_removals(seed):
    assert defaultbackups.is_drawn(seed)
    done = simulate("--seed", str(seed))
    assert done.returncode == 0, done.stdout + done.stderr
