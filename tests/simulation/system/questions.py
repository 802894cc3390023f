"""Commands that delete or replace data: their plans, questions and ways back, in fixed cases.

`python -m tests.simulation.system.questions CASE` plays one case, in a process of its own.
"""

import re
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_troubled_case
from tests.simulation.system.datacopies import DB, UPGRADED, _database, _deploy, _shoal
from tests.simulation.system.directories import SEED
from tests.simulation.system.observer import Dataset

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


def _later_write(world):
    return _database(world).host.volume_path("shop_data") / "later"


async def _switch(user, line, accident=None, status=0):
    """Runs a command after which the database may start on older data."""
    dataset = user.world.observer.datasets.setdefault(DB.dataset, Dataset())
    dataset.is_being_replaced = dataset.may_be_stale = True
    command = await user.world.shoal(*line.split()[1:], accident=accident)
    assert command.status == status, command.output
    await user.world.sleep(20)
    dataset.is_being_replaced = False
    return command.output


def _way_back(output):
    return re.search(r": (shoal volume adopt .* --copy \S+)$", output.splitlines()[-1])[1]


async def _start_with_backup(user):
    await _deploy(user, DB)
    await user.back_up(DB)
    await user.world.sleep(30)
    _later_write(user.world).touch()


def _interrupt_at(wanted):
    def accident(_, request):
        if wanted in request:
            raise KeyboardInterrupt

    return accident


@case
async def the_ways_back_of_the_commands_work(user):
    world = user.world
    await _start_with_backup(user)
    output = await _switch(user, "shoal volume restore shop_db --replace")
    assert not _later_write(world).exists()
    way_back = _way_back(output)
    assert way_back in " ".join((await _shoal(world, "alerts")).split())
    assert _way_back(await _switch(user, way_back)) != way_back
    assert _later_write(world).exists()
    await _switch(user, f"shoal volume restore shop_db --replace --snapshot {world.repository.snapshots[0].id[:8]}")

    home = _database(world).host
    _later_write(world).touch()
    user.power_off(home)
    await world.sleep(40)
    assert "would start on" in await _shoal(world, "volume", "failover", "shop_db", "--dry-run")
    output = await _switch(user, "shoal volume failover shop_db")
    assert f"once {home.name} is back" in output
    await user.end_fault(f"power {home.name}")
    await world.sleep(30)
    await _switch(user, _way_back(output))
    assert _database(world).host is home
    assert _later_write(world).exists()

    assert (await _shoal(world, "history", "--clear", "shop")).endswith("There is no way back\n")
    assert (await _shoal(world, "rm", "shop")).endswith("shoal deploy shop\n")


@case
async def a_removal_with_volumes_ends_with_the_copies_that_stay(user):
    await _start_with_backup(user)
    await user.world.sleep(120)
    output = await _shoal(user.world, "rm", "shop", "--volumes", "--yes")
    assert "keep the standby copy" in output, output
    assert "copies of its data stay on the nodes" in output.splitlines()[-1], output


@case
async def nothing_changes_without_a_terminal_after_a_no_or_in_a_dry_run(user):
    world = user.world
    await _start_with_backup(user)
    await _shoal(world, "volume", "restore", "shop_db", "--to", "copy")
    refusal = await _shoal(world, "volume", "restore", "shop_db", "--to", "copy", status=1)
    assert "never overwritten" in refusal
    assert "adopt" not in refusal, "that would put production on the copy"
    container, history = _database(world), await _shoal(world, "history", "shop")
    for line in (
        "volume restore shop_db --replace",
        f"volume adopt shop_db {container.host.name} --copy copy",
        "volume failover shop_db --force",
        "history --clear shop",
        "rm shop",
    ):
        for world.answer in (None, lambda: False):
            output = await _shoal(world, *line.split(), status=1)
            assert re.search(r"Plan:\n  \w.*nothing was changed", output, re.DOTALL), output
            assert ("pass --yes" in output) == (world.answer is None), output
            await _shoal(world, *line.split(), "--dry-run")
        await _shoal(world, *line.split(), "--dry-run", "--yes")
    world.answer = None
    await _shoal(world, "volume", "restore", "shop_db", "--to", "harmless")
    await _shoal(world, "site", "take-over", "--dry-run")
    await world.sleep(20)
    assert _database(world) is container
    assert await _shoal(world, "history", "shop") == history
    assert "Plan:" not in await _shoal(world, "history", "--clear", "shop", "--yes")


@case
async def the_confirmed_snapshot_is_restored_although_another_one_appears(user):
    world = user.world
    await _start_with_backup(user)
    await user.back_up(DB)
    confirmed, later = world.repository.snapshots[-2:]
    world.repository.snapshots.remove(later)
    world.answer = lambda: world.repository.snapshots.append(later) or True
    output = await _switch(user, "shoal volume restore shop_db --replace")
    assert re.search(rf"restore snapshot {confirmed.id[:8]} of .* \(\d+ s old", output), output
    assert f"restored snapshot {confirmed.id[:8]}" in output


@case
async def a_restore_names_the_newer_snapshots_of_another_volume(user):
    world = user.world
    await _start_with_backup(user)
    assert "newer" not in await _shoal(world, "volume", "restore", "shop_db", "--replace", "--dry-run")
    count = len(world.repository.snapshots)
    await _deploy(user, UPGRADED, "--allow-empty-volumes=shop_data18")
    await world.sleep(30)
    await user.back_up(UPGRADED)
    newer = [snapshot.id[:8] for snapshot in world.repository.snapshots[count:]]
    world.observer.datasets[DB.dataset].may_be_stale = True
    await _deploy(user, replace(DB, backed_up=False), "--return-to-data=shop_data")
    plan = await _shoal(world, "volume", "restore", "shop_db", "--replace", "--dry-run")
    assert re.findall(r"pass over the newer snapshot (\w+)", plan) == newer != [], plan
    assert newer[-1] in await _shoal(world, "volume", "restore", "shop_db")


@case
async def ctrl_c_says_what_is_live(user):
    world = user.world
    await _start_with_backup(user)
    container = _database(world)
    line = "shoal volume restore shop_db --replace --yes"
    output = await _switch(user, line, _interrupt_at("/volumes/restore"), status=1)
    assert "the restore is cancelled: shop_db keeps the data that it has" in output
    assert _database(world) is container
    output = await _switch(user, line, _interrupt_at("/volumes/transfers/"), status=1)
    assert "the change goes on: shop_db switches to snapshot" in output
    assert not _later_write(world).exists()
    await _switch(user, _way_back(output))
    assert _later_write(world).exists()


if __name__ == "__main__":
    sys.exit(play_troubled_case(CASES[sys.argv[1]], SEED))
