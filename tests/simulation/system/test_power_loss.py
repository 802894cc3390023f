"""A copy of a volume is on disk before anything depends on it."""

import pytest

from tests.simulation.system import powerloss
from tests.simulation.system.disk import Disk
from tests.simulation.system.processes import play
from tests.simulation.system.programs import files_in, write_files


@pytest.mark.parametrize("case", powerloss.CASES)
def test_a_power_loss_costs_no_rows(case):
    done = play(powerloss, case)
    assert done.returncode == 0, done.stdout + done.stderr


def test_unsynced_writes_are_lost_with_the_power(tmp_path):
    disk = Disk(root := tmp_path / "data", tmp_path / "links")
    write_files(root, dict.fromkeys(["changed", "replaced", "before"], "old"))
    disk.sync_all()
    (root / "replaced").unlink()
    (root / "before").rename(root / "renamed")
    write_files(root, dict.fromkeys(["changed", "replaced", "synced"], "new"))
    disk.sync_file(root / "synced")
    disk.lose_power()
    assert files_in(root) == {"changed": "old", "renamed": "old", "replaced": "", "synced": "new"}
